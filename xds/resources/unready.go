package resources

import (
	"time"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/envoy"
	"github.com/fingerpost/fingerpost/xds/internal/agenttls"
)

// RetryHeader is the response header with which the unknown.sock server tells a sidecar to retry an unprocessed call.
const RetryHeader = envoy.RetryHeader

// UnreadyGrace is how long a cluster may have no endpoints before its clients get a placeholder, which fails calls
// immediately with the reason. Retries bridge shorter gaps, such as the replacement of a single pod.
const UnreadyGrace = 2 * time.Second

// unreadyCluster is an on-demand cluster that has no endpoints:
//
//	last endpoint removed ──UnreadyGrace──▶ placeholder ──first endpoint──▶ real cluster
//
// The cluster stays published, and its placeholder shadows it from a scope with higher precedence. The grace period is
// skipped for new clusters and for wait-for-ready.
type unreadyCluster struct {
	settings  envoy.Unready
	wait      time.Duration // how long a call waits for an endpoint
	since     time.Time     // when [Compiler.PublishUnready] first saw the cluster, or zero
	published bool
	ready     chan struct{} // closed when the cluster gets an endpoint or is removed
}

// unreadyClusters tracks all unready clusters. It is guarded by Compiler.mu.
type unreadyClusters struct {
	byID    map[requestID]*unreadyCluster
	waitFor map[requestID]struct{} // clusters still within the grace period
	// isCurrent is set while the agent's view of the cluster is up to date. An agent that cannot reach the API server
	// may miss live pods that kube-proxy knows about.
	isCurrent bool
}

// setUnready records that a cluster has no endpoints. If skipGrace is set, the placeholder is published without waiting
// for [UnreadyGrace]. c.mu must be held.
func (c *Compiler) setUnready(id requestID, settings envoy.Unready, p *nodecache.Policy, skipGrace bool) {
	u := c.unready.byID[id]
	if u == nil {
		u = &unreadyCluster{ready: make(chan struct{})}
		c.unready.byID[id] = u
		c.unready.waitFor[id] = struct{}{}
	}
	u.settings, u.wait = settings, 0
	if p != nil {
		u.wait = p.WaitForReady
	}
	if u.published || skipGrace || u.wait > 0 {
		c.publishPlaceholdersOf(id, u)
	}
}

// setReady records that a cluster has endpoints or was removed. c.mu must be held.
func (c *Compiler) setReady(id requestID) {
	u := c.unready.byID[id]
	if u == nil {
		return
	}
	delete(c.unready.byID, id)
	delete(c.unready.waitFor, id)
	close(u.ready)
	c.removePlaceholdersOf(id, u)
}

// publishPlaceholdersOf publishes the placeholder of a cluster for all clients that request it.
// c.mu must be held.
func (c *Compiler) publishPlaceholdersOf(id requestID, u *unreadyCluster) {
	if !c.unready.isCurrent {
		return
	}
	u.published = true
	delete(c.unready.waitFor, id)
	for socket := range c.placeholders[id] {
		c.publishUnready(id, socket)
	}
}

// publishUnready publishes an unready cluster's placeholder, if it is due, for the clients whose unknown.sock is at
// socket. Clients that use xDS over TLS get none that uses the socket, because a retry would leak their token to a
// server. c.mu must be held.
func (c *Compiler) publishUnready(id requestID, socket string) {
	u := c.unready.byID[id]
	if u == nil || !u.published {
		return
	}
	scope, node := xds.UnreadyScope(id.namespace, socket), id.namespace+"/"+AnyPod
	if _, byTLS := agenttls.Parse(socket); byTLS && !u.settings.ClosesCallers {
		c.remove(xds.Cluster, id.name, scope)
		return
	}
	c.publish(xds.Cluster, id.name, scope, envoy.UnreadyCluster(id.name, node, socket, u.settings, plainSidecar))
	for _, v := range c.variants[scope] {
		c.publish(xds.Cluster, id.name, v.scope, envoy.UnreadyCluster(id.name, node, socket, u.settings, v.client))
	}
}

func (c *Compiler) removePlaceholdersOf(id requestID, u *unreadyCluster) {
	if !u.published {
		return
	}
	u.published = false
	for socket := range c.placeholders[id] {
		c.remove(xds.Cluster, id.name, xds.UnreadyScope(id.namespace, socket))
	}
}

// PublishUnready publishes placeholders for clusters that have had no endpoints for [UnreadyGrace]. Call it about once
// per second. While isCurrent is false, for example when the API server is unreachable, the placeholders are withdrawn
// and calls use the ClusterIP fallback.
func (c *Compiler) PublishUnready(now time.Time, isCurrent bool) xds.Update {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := &c.unready
	if all.isCurrent != isCurrent {
		all.isCurrent = isCurrent
		for _, id := range sortedKeys(all.byID, requestID.compare) {
			u := all.byID[id]
			if !isCurrent {
				c.removePlaceholdersOf(id, u)
				u.since = time.Time{}
				all.waitFor[id] = struct{}{}
			} else if u.wait > 0 {
				c.publishPlaceholdersOf(id, u)
			}
		}
	}
	if isCurrent {
		for _, id := range sortedKeys(all.waitFor, requestID.compare) {
			u := all.byID[id]
			if u.since.IsZero() {
				u.since = now
			} else if now.Sub(u.since) >= UnreadyGrace {
				c.publishPlaceholdersOf(id, u)
			}
		}
	}
	return c.takeUpdate()
}

// Readiness describes whether a cluster has endpoints.
type Readiness struct {
	// Reason explains why the cluster has no endpoints. It is empty if the cluster has endpoints or does not exist,
	// except for a redirect address that has no destination.
	Reason string
	// Wait is how long a call waits for an endpoint. Zero disables waiting.
	Wait time.Duration
	// Ready is closed when the cluster gets an endpoint or is removed. It is nil unless the cluster exists without
	// endpoints.
	Ready <-chan struct{}
	// Dialed is the original destination of a cluster for redirected calls that does not exist, and empty otherwise.
	Dialed string
}

// Readiness returns the readiness of a cluster that clients in the namespace have requested.
func (c *Compiler) Readiness(dir Services, namespace, cluster string) Readiness {
	id, ref := requestID{namespace, cluster}, clustername.Parse(cluster)
	c.mu.RLock()
	defer c.mu.RUnlock()
	u := c.unready.byID[id]
	switch {
	case u != nil:
		return Readiness{Reason: c.whyUnready(dir, namespace, ref), Wait: u.wait, Ready: u.ready}
	case ref.Kind != clustername.Redirected || c.isServed(id):
		return Readiness{}
	}
	if dialed := c.authorityOf(ref); dialed != "" {
		return Readiness{Dialed: dialed}
	}
	return Readiness{Reason: "the address that this connection dialed no longer belongs to a Service or pod; reconnect"}
}

// whyUnready explains why a cluster has no endpoints. c.mu must be held for reading or writing.
func (c *Compiler) whyUnready(dir Services, namespace string, ref clustername.Ref) string {
	authority, service := c.authorityOf(ref), ref.GRPC
	if authority == "" {
		provider, _, _ := endpoints.FindProvider(service, c.ownersOf(serviceID{namespace, service}))
		return endpoints.WhyNoneOfProvider(provider)
	}
	r := c.resolver(dir)
	t := r.Resolve(namespace, authority, service)
	return r.WhyNone(&t)
}

// WaitForReady returns how long calls from the namespace to an on-demand cluster wait for a ready pod. Zero means that
// they do not wait.
func (c *Compiler) WaitForReady(dir Services, namespace, cluster string) time.Duration {
	ref := clustername.Parse(cluster)
	if !ref.IsRequestable(namespace) || ref.IsTCP() {
		return 0
	}
	c.mu.RLock()
	defer c.mu.RUnlock()
	var p *nodecache.Policy
	if authority, service := c.authorityOf(ref), ref.GRPC; authority == "" {
		provider, _, _ := endpoints.FindProvider(service, c.ownersOf(serviceID{namespace, service}))
		p = endpoints.ProviderPolicy(provider)
	} else {
		r := c.resolver(dir)
		t := r.Resolve(namespace, authority, service)
		p = r.Policy(&t, nil)
	}
	if p == nil {
		return 0
	}
	return p.WaitForReady
}

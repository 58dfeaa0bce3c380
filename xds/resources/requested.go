package resources

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"

	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources/internal/endpoints"
	"github.com/fingerpost/fingerpost/xds/resources/internal/envoy"
)

// NodeHeader is the request header in which a sidecar sends its node id to unknown.sock.
const NodeHeader = envoy.NodeHeader

// NodeHeaderFilters returns the upstream filters for a cluster that points to unknown.sock. They set [NodeHeader] to
// the node id, overwriting any value from the application.
func NodeHeaderFilters(node string) []*hcmv3.HttpFilter { return envoy.NodeHeaderFilters(node) }

// AnyPod is the pod name in the node id of calls that arrive through a placeholder, because all on-demand clients in a
// namespace share the placeholder. It is not a valid pod name.
const AnyPod = "~"

type requestID struct{ namespace, name string }

func (a requestID) compare(b requestID) int {
	return cmp.Or(cmp.Compare(a.namespace, b.namespace), cmp.Compare(a.name, b.name))
}

// requestedCluster is a cluster that a namespace's clients have requested, for an authority or for redirected calls.
type requestedCluster struct {
	dependent
	requestID
	authority, service string
	number             netip.Addr // redirect address; replaces authority for redirected calls
	clients            int
	profile            endpoints.Profile // of a shared cluster's pods; see [requestedCluster.keepProfile]
}

// RequestClusters compiles the named clusters for a client in the namespace whose unknown.sock is at socket. The
// clusters are reference-counted. Each name also gets a placeholder, which applies while the cluster does not exist.
// Invalid names are ignored, and at most room nonexistent clusters are accepted. It returns the update and the accepted
// names.
func (c *Compiler) RequestClusters(dir Services, namespace, socket string, names []string, room int) (xds.Update, []string) {
	var accepted []string
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.resolver(dir)
	for _, name := range names {
		_, _, ok := envoy.ParseRequestedCluster(namespace, name)
		_, _, isTCP := envoy.ParseTCPCluster(name)
		if !ok && !isTCP {
			continue
		}
		id := requestID{namespace, name}
		if isTCP || strings.HasPrefix(name, envoy.AuthorityPrefix) || strings.HasPrefix(name, envoy.RedirectedPrefix) {
			c.ensureRequested(r, id).clients++
		}
		if !c.isServed(id) {
			if room <= 0 {
				c.releaseCluster(id)
				continue
			}
			room--
		}
		accepted = append(accepted, name)
		if c.placeholders[id] == nil {
			c.placeholders[id] = map[string]int{}
		}
		if c.placeholders[id][socket]++; c.placeholders[id][socket] == 1 {
			placeholder := envoy.EmptyCluster(name)
			if !isTCP {
				placeholder = envoy.PlaceholderCluster(name, namespace+"/"+AnyPod, socket)
			}
			c.publish(xds.Cluster, name, xds.FallbackScope(namespace, socket), placeholder)
			c.publishUnready(id, socket)
		}
	}
	return c.takeUpdate(), accepted
}

// ensureRequested returns a requested cluster, and compiles it if it is new. c.mu must be held.
func (c *Compiler) ensureRequested(r *endpoints.Resolver, id requestID) *requestedCluster {
	if q := c.requested[id]; q != nil {
		return q
	}
	q := &requestedCluster{requestID: id, dependent: dependent{key: id.namespace + " " + id.name}}
	if number, isTunnel, ok := envoy.ParseTCPCluster(id.name); ok {
		q.number, q.compile = number, func(r *endpoints.Resolver) { c.compileTCP(r, q, isTunnel) }
	} else {
		q.authority, q.service, _ = envoy.ParseRequestedCluster(id.namespace, id.name)
		q.number, _, _ = envoy.ParseRedirectedCluster(id.name)
		q.compile = func(r *endpoints.Resolver) { c.compileRequested(r, q) }
	}
	c.requested[id] = q
	q.compile(r)
	return q
}

// ReleaseClusters releases names accepted by [Compiler.RequestClusters].
func (c *Compiler) ReleaseClusters(namespace, socket string, names []string) xds.Update {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, name := range names {
		id := requestID{namespace, name}
		c.releaseCluster(id)
		if c.placeholders[id][socket]--; c.placeholders[id][socket] == 0 {
			c.remove(xds.Cluster, name, xds.FallbackScope(namespace, socket))
			c.remove(xds.Cluster, name, xds.UnreadyScope(namespace, socket))
			if delete(c.placeholders[id], socket); len(c.placeholders[id]) == 0 {
				delete(c.placeholders, id)
			}
		}
	}
	return c.takeUpdate()
}

// releaseCluster drops one reference to a requested cluster, if it exists. c.mu must be held.
func (c *Compiler) releaseCluster(id requestID) {
	q := c.requested[id]
	if q == nil {
		return
	}
	if q.clients--; q.clients == 0 {
		c.dependents.remove(&q.dependent)
		c.setReady(id)
		c.removeCluster(id.name, xds.DemandScope(id.namespace))
		delete(c.requested, id)
	}
}

// ServedClusters returns the names whose clusters have endpoints for clients in the namespace. An authority's cluster
// is included only while a client subscribes to it.
func (c *Compiler) ServedClusters(namespace string, names []string) (served []string) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for _, name := range names {
		if c.isServed(requestID{namespace, name}) {
			served = append(served, name)
		}
	}
	return served
}

// CountRequestedClusters returns the number of requested authority clusters that resolve to endpoints, and the number
// that do not.
func (c *Compiler) CountRequestedClusters() (found, missing int) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for id := range c.requested {
		if c.isServed(id) {
			found++
		}
	}
	return found, len(c.requested) - found
}

// isServed reports whether a cluster resolves to endpoints. c.mu must be held for reading or writing.
func (c *Compiler) isServed(id requestID) bool {
	return c.hasCluster(id.name, xds.DemandScope(id.namespace)) || c.hasCluster(id.name, xds.NamespaceScope(id.namespace))
}

// destinationOf returns the authority and gRPC service of a requested cluster. The authority is empty if calls are
// addressed only by gRPC service name.
func (c *Compiler) destinationOf(id requestID) (authority, service string) {
	authority, service, _ = envoy.ParseRequestedCluster(id.namespace, id.name)
	if number, _, ok := envoy.ParseRedirectedCluster(id.name); ok {
		if destination, ok := c.options.Destination(number); ok {
			authority = destination.String()
		}
	}
	return authority, service
}

// RefreshRedirectedClusters recompiles the clusters and routes for redirected calls after the redirect address mapping
// has changed, and returns the resulting update.
func (c *Compiler) RefreshRedirectedClusters(dir Services) xds.Update {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, q := range c.requested {
		if q.number.IsValid() {
			c.dependents.stale[&q.dependent] = struct{}{}
		}
	}
	c.dependents.compileStale(c.resolver(dir))
	for _, namespace := range slices.Sorted(maps.Keys(c.modes)) {
		hosts, _ := c.virtualHosts(namespace)
		c.compileRedirectTable(namespace, hosts)
	}
	return c.takeUpdate()
}

// compileRequested resolves a requested cluster's authority or redirect address and publishes the cluster. c.mu must be
// held.
func (c *Compiler) compileRequested(r *endpoints.Resolver, q *requestedCluster) {
	t := endpoints.Target{Reason: "no destination has this redirect address"}
	if !q.number.IsValid() {
		t = r.Resolve(q.namespace, q.authority, q.service)
	} else if destination, ok := c.options.Destination(q.number); ok {
		t = r.Resolve(q.namespace, destination.String(), q.service)
	}
	c.dependents.set(&q.dependent, t.Subjects)
	scope := xds.DemandScope(q.namespace)
	if t.Reason != "" || t.Candidates.NoneServes(q.service) {
		c.setReady(q.requestID)
		c.removeCluster(q.name, scope)
		return
	}
	q.keepProfile(&t)
	isNew := !c.hasCluster(q.name, scope)
	o := envoy.ClusterOptions{AnyProtocol: q.service == "", ClosesCallers: q.number.IsValid() && t.IsTerminatingPod()}
	es, policy := c.publishTarget(r, &t, q.service, q.name, scope, o)
	last := endpoints.Endpoint{}
	if n := len(es) - 1; n >= 0 && es[n].LastResort {
		last, es = es[n], es[:n]
	}
	if len(es) > 0 || q.service == "" {
		c.setReady(q.requestID)
	} else {
		c.setUnready(q.requestID, last.Addr, policy, isNew)
	}
}

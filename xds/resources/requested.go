package resources

import (
	"cmp"
	"iter"
	"slices"

	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/envoy"
	"github.com/fingerpost/fingerpost/xds/routes"
)

// One request for a cluster has state in three packages:
//
//	Envoy
//	  │ subscribes to a name
//	  ▼
//	ads.stream               per stream: the subscribed and held names. It sends the first match in its scopes ◀──┐
//	  │ Ask                                                                                                       │
//	  ▼                                                                                                           │
//	publish.clusterRequests  per stream: the names that it references, and those that were refused                │
//	  │ RequestClusters                                                                                           │
//	  ▼                                                                                                           │
//	Compiler                 per namespace and name: the tables below ───────────────── xds.Update ───────────────┘
//
//	table           has a name while                    publishes
//	unready         its cluster has no endpoints        a placeholder in UnreadyScope, which hides the cluster
//	requested       a stream references it (*)          the cluster in DemandScope, if the name resolves
//	placeholders    a stream references it              a placeholder in FallbackScope, which the cluster hides
//	unserved        nothing serves it                   nothing; it expires the placeholder (unserved.go)
//	reentering      its calls need rules or members     a re-entry cluster, which hides all others (reentry.go)
//	dependents      it is in requested                  nothing; it finds the clusters to recompile after a change
//
// (*) The cluster of a gRPC service name is in NamespaceScope instead, whether or not it is requested.
//
// The end of a stream takes the same path, through Drop and ReleaseClusters. A reconnecting client takes it through
// Resume and ResumeClusters.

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
	ref        clustername.Ref
	clients    int
	profile    endpoints.Profile // of a shared cluster's pods; see [requestedCluster.keepProfile]
	kept       *keptPods
	isGone     bool // its destination does not exist
	isHeadless bool // it belongs to a headless Service with members
	entry      routes.Entry
	isWaiting  bool // its re-entry cluster is withheld, because the tables lack its destination
	isRecent   bool // a cluster that leads to the table of recent rules hides that one
}

// RequestClusters compiles the named clusters for a client in the namespace whose unknown.sock is at socket. The
// clusters are reference-counted. Each name also gets a placeholder, which applies while the cluster does not exist.
// Invalid names are ignored, and at most room nonexistent clusters are accepted. It returns the update and the accepted
// names.
func (c *Compiler) RequestClusters(dir Services, namespace, socket string, names []string, room int) (xds.Update, []string) {
	var accepted []string
	c.mu.Lock()
	defer c.mu.Unlock()
	for id := range c.reference(dir, namespace, names) {
		if !c.isServed(id) {
			if room <= 0 {
				c.releaseCluster(id)
				continue
			}
			room--
		}
		accepted = append(accepted, id.name)
		c.addPlaceholder(id, socket, false)
	}
	return c.takeUpdate(), accepted
}

// A reconnecting client's unserved names get placeholders only if there are at most this many. A few without a cluster
// may have been called while no agent was running. More than that are names whose placeholders had expired.
const maxHeldPlaceholders, maxAwaited = 1 << 10, 16

// ResumeClusters is like [Compiler.RequestClusters], for the names that a client requested on an earlier stream. areHeld
// is set if it still has their clusters. Names that nothing serves count as deleted destinations.
func (c *Compiler) ResumeClusters(dir Services, namespace, socket string, names []string, areHeld bool) (xds.Update, []string) {
	var accepted []string
	room := maxAwaited
	if areHeld {
		room = maxHeldPlaceholders
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	ids := slices.Collect(c.reference(dir, namespace, names))
	c.routes.CatchUp(namespace) // the client may already have the re-entry clusters
	for _, id := range ids {
		if accepted = append(accepted, id.name); c.isUnserved(id) && !c.unserved.wasDormant(id) {
			room--
		}
	}
	for _, id := range ids {
		hasRoom := room >= 0 && (areHeld || !c.unserved.wasDormant(id))
		if hasRoom || !c.isUnserved(id) || c.unserved.active[id] != nil {
			c.addPlaceholder(id, socket, true)
			continue
		}
		c.addSocket(id, socket)
		c.makeDormant(id)
	}
	return c.takeUpdate(), accepted
}

// reference yields the valid names, after it has added a reference to each one's cluster. c.mu must be held.
func (c *Compiler) reference(dir Services, namespace string, names []string) iter.Seq[requestID] {
	return func(yield func(requestID) bool) {
		r := c.resolver(dir)
		for _, name := range names {
			id, ref := requestID{namespace, name}, clustername.Parse(name)
			if !ref.IsRequestable(namespace) {
				continue
			}
			if ref.Kind != clustername.ByName { // which is compiled whether or not it is requested
				c.ensureRequested(r, id, ref).clients++
			}
			if !yield(id) {
				return
			}
		}
	}
}

// addPlaceholder adds a client to a name's placeholder. c.mu must be held.
func (c *Compiler) addPlaceholder(id requestID, socket string, wasServed bool) {
	if c.placeholders[id] == nil && c.isUnserved(id) {
		c.unserved.add(id, wasServed)
	}
	c.wake(id)
	if c.addSocket(id, socket) {
		c.publishFallback(id, socket)
		c.publishUnready(id, socket)
	}
}

// addSocket counts a client of a name, and reports whether it is the first with that socket. c.mu must be held.
func (c *Compiler) addSocket(id requestID, socket string) (isFirst bool) {
	if c.placeholders[id] == nil {
		c.placeholders[id] = map[string]int{}
	}
	c.placeholders[id][socket]++
	if c.placeholders[id][socket] > 1 {
		return false
	}
	c.requestedUsage.add(id.namespace, nameBytes(id.name))
	return true
}

// ensureRequested returns a requested cluster, and compiles it if it is new. c.mu must be held.
func (c *Compiler) ensureRequested(r *endpoints.Resolver, id requestID, ref clustername.Ref) *requestedCluster {
	if q := c.requested[id]; q != nil {
		return q
	}
	q := &requestedCluster{requestID: id, ref: ref, dependent: dependent{key: id.namespace + " " + id.name}}
	q.compile = func(r *endpoints.Resolver) {
		if q.ref.IsTCP() {
			c.compileTCP(r, q)
		} else {
			c.compileRequested(r, q)
		}
		c.trackServed(q.requestID)
	}
	c.requested[id] = q
	c.holdKeptPods(q)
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
			c.requestedUsage.add(namespace, -nameBytes(name))
			c.remove(xds.Cluster, name, xds.FallbackScope(namespace, socket))
			c.remove(xds.Cluster, name, xds.UnreadyScope(namespace, socket))
			if delete(c.placeholders[id], socket); len(c.placeholders[id]) == 0 {
				delete(c.placeholders, id)
				c.unserved.release(id)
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
		c.setEntry(q, routes.Entry{})
		c.routes.SetKept(id.namespace, id.name, false)
		c.releaseKeptPods(q)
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
// that have a placeholder instead.
func (c *Compiler) CountRequestedClusters() (found, missing int) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for id := range c.requested {
		if c.isServed(id) {
			found++
		} else if !c.unserved.dormant[id] {
			missing++
		}
	}
	return found, missing
}

// isServed reports whether a cluster resolves to endpoints or rules. c.mu must be held for reading or writing.
func (c *Compiler) isServed(id requestID) bool {
	if q := c.requested[id]; q != nil && q.entry.Reenters {
		return true
	}
	return c.hasCluster(id.name, xds.DemandScope(id.namespace)) || c.hasCluster(id.name, xds.NamespaceScope(id.namespace))
}

// authorityOf returns the authority in a cluster's name, or the destination of its redirect address. It returns "" if
// there is neither.
func (c *Compiler) authorityOf(ref clustername.Ref) string {
	if ref.Number.IsValid() {
		if destination, ok := c.options.Destination(ref.Number); ok {
			return destination.String()
		}
	}
	return ref.Authority
}

// resolveRequested resolves a requested cluster's authority or redirect address. c.mu must be held.
func (c *Compiler) resolveRequested(r *endpoints.Resolver, q *requestedCluster) endpoints.Target {
	t := r.Resolve(q.namespace, c.authorityOf(q.ref), q.ref.GRPC)
	if q.ref.Number.IsValid() {
		t.Subjects = append(t.Subjects, endpoints.Subject{Addr: q.ref.Number})
	}
	if !q.ref.IsTCP() {
		c.resolveHeadless(q, &t)
		c.setEntry(q, c.routes.FindEntry(q.namespace, q.ref, c.authorityOf(q.ref), &t))
	}
	c.keepOpenConnections(r, q, &t)
	c.dependents.set(&q.dependent, t.Subjects)
	c.setGone(q, t.Reason != "" && !q.entry.Reenters)
	return t
}

// isNoLongerProxied reports whether only connections that are already open still use a cluster; see [Options.IsProxied].
// For a member, the route table says so instead, because replacing the clusters of all pods would double their memory.
func (c *Compiler) isNoLongerProxied(ref clustername.Ref) bool {
	if ref.Kind != clustername.Redirected || ref.IsMember || c.options.IsProxied == nil {
		return false
	}
	to, ok := c.options.Destination(ref.Number)
	return ok && !c.options.IsProxied(to)
}

// compileRequested resolves a requested cluster's authority or redirect address and publishes the cluster. c.mu must be
// held.
func (c *Compiler) compileRequested(r *endpoints.Resolver, q *requestedCluster) {
	t := c.resolveRequested(r, q)
	scope := xds.DemandScope(q.namespace)
	if t.Reason != "" || t.Candidates.NoneServes(q.ref.GRPC) {
		// An agent without the kernel's numbers knows no authority, and cannot tell whether the pod is gone.
		hasLostMember := t.Reason != "" && q.isHeadless && q.ref.Number.IsValid() && c.authorityOf(q.ref) != ""
		if hasLostMember {
			// A reconnecting sidecar would keep the cluster for a while, although another pod may have its address.
			c.setUnready(q.requestID, envoy.Unready{ClosesCallers: true}, nil, true)
		} else {
			c.setReady(q.requestID)
		}
		c.removeCluster(q.name, scope)
		c.routes.SetKept(q.namespace, q.name, false)
		return
	}
	q.keepProfile(&t)
	t.Pinned = c.isNoLongerProxied(q.ref)
	// Only a redirected connection belongs to a single destination.
	isRedirected := q.ref.Kind == clustername.Redirected
	closes := isRedirected && r.RefusesCallers(&t)
	isNew := !c.hasCluster(q.name, scope)
	cluster := r.TargetCluster(q.ref, &t, c.policyOf(q.name, scope))
	if isRedirected && t.OnePod && q.ref.GRPC != "" {
		cluster.DialPod(q.isHeadless)
	}
	cluster.IsHeadless = q.isHeadless && (!isRedirected || q.ref.IsMember)
	c.routes.SetKept(q.namespace, q.name, isRedirected && cluster.NeedsOwnEndpoints())
	c.publishCluster(q.namespace, scope, &cluster, plainSidecar)
	es, last := cluster.Endpoints, endpoints.Endpoint{}
	if n := len(es) - 1; n >= 0 && es[n].LastResort {
		last, es = es[n], es[:n]
	}
	if len(es) > 0 || q.ref.GRPC == "" && !closes {
		c.setReady(q.requestID)
	} else {
		c.setUnready(q.requestID, envoy.Unready{Fallback: last, ClosesCallers: closes}, cluster.Policy, isNew)
	}
}

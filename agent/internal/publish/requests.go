package publish

import (
	"maps"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
)

const (
	// unservedThreshold is the number of unserved clusters from which on a client gets
	// the route table that asks for no further one: each takes memory in the client.
	unservedThreshold = 64
	// maxUnserved bounds the unserved clusters of one stream until its client has that
	// route table.
	maxUnserved = 1 << 10
	// maxRequested bounds all clusters of one stream.
	maxRequested = 1 << 15
	// maxProxylessNames bounds the names of one proxyless client. It dials a few, and
	// has a cluster for each gRPC service behind them.
	maxProxylessNames = 1 << 11
)

// clusterRequests are the clusters that the client of one stream has on demand. It is an
// [ads.Demand].
type clusterRequests struct {
	publisher *Publisher
	// Read-only once addRequests has returned.
	client   resources.Client
	workload nodecache.Workload // of the authenticated pod; zero: no dependency is learned
	socket   string             // for calls without a cluster

	// Publisher.mu guards what follows.
	names       map[string]bool // true: the client asked by itself, since a call needed the cluster
	limitedMode bool            // the client has the route table that asks for no further cluster
	closed      bool
	tls         *tlsStream // nil without TLS
}

// RequestedClusters returns the clusters on demand that clients have asked for because a
// call needed them, by node id.
func (p *Publisher) RequestedClusters() map[string][]string {
	p.mu.Lock()
	defer p.unlock()
	all := map[string][]string{}
	for r := range p.requests {
		id := r.client.Namespace + "/" + r.client.Pod
		for name, byClient := range r.names {
			if byClient {
				all[id] = append(all[id], name)
			}
		}
	}
	return all
}

// Ask publishes the clusters, and placeholders for those that no workload serves.
func (r *clusterRequests) Ask(names []string, byClient bool) []xds.Scope {
	r.publisher.mu.Lock()
	defer r.publisher.unlock()
	if r.closed {
		return nil
	}
	scopes := r.addLocked(names)
	if byClient {
		for _, name := range names {
			if _, ok := r.names[name]; ok {
				r.names[name] = true
			}
		}
		r.learnLocked(names, time.Now())
	}
	return scopes
}

// addLocked publishes the clusters that the client does not have yet. It returns the
// client's new scopes if it exchanges the client's route table, else nil.
func (r *clusterRequests) addLocked(names []string) []xds.Scope {
	p, namespace := r.publisher, r.client.Namespace
	var added []string
	for _, name := range names {
		if _, ok := r.names[name]; !ok && len(r.names)+len(added) < maxRequested {
			added = append(added, name)
		}
	}
	if len(added) == 0 {
		return nil
	}
	countUnserved := func(names []string) int { return len(names) - len(p.compiler.ServedClusters(namespace, names)) }
	unserved := countUnserved(slices.Collect(maps.Keys(r.names)))
	u, accepted := p.compiler.RequestClusters(p.o.Directory, namespace, r.socket, added, maxUnserved-unserved)
	for _, name := range accepted {
		r.names[name] = false
	}
	p.publishLocked(u)
	if r.limitedMode || unserved+countUnserved(accepted) < unservedThreshold {
		return nil
	}
	table, err := p.compiler.AddNamespace(namespace, resources.OnDemandLimited)
	if err != nil {
		return nil
	}
	r.limitedMode = true
	p.routeExchanges.Inc()
	p.publishLocked(table)
	if r.tls != nil {
		notify.Wake(r.tls.changed)
		return nil
	}
	return r.plainScopesLocked()
}

// plainScopesLocked returns the present scopes of the client, without those for TLS.
func (r *clusterRequests) plainScopesLocked() []xds.Scope {
	if r.limitedMode {
		return r.withPlaceholders(r.client.LimitedScopes())
	}
	return r.withPlaceholders(r.client.Scopes())
}

// withPlaceholders returns the scopes of the client behind that of the placeholders for clusters
// without endpoints.
func (r *clusterRequests) withPlaceholders(scopes []xds.Scope) []xds.Scope {
	return slices.Insert(scopes, 0, xds.UnreadyScope(r.client.Namespace, r.socket))
}

// learnLocked notes as dependencies of the workload those of the clusters that its client
// asked for by itself and that a workload serves.
func (r *clusterRequests) learnLocked(names []string, now time.Time) {
	if r.workload == (nodecache.Workload{}) {
		return
	}
	requested := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !r.names[name] })
	p := r.publisher
	p.o.Dependencies.Use(r.workload, p.compiler.ServedClusters(r.client.Namespace, requested), now)
}

// Drop removes clusters that the client no longer subscribes to.
func (r *clusterRequests) Drop(names []string) {
	r.publisher.mu.Lock()
	defer r.publisher.unlock()
	r.dropLocked(names)
}

func (r *clusterRequests) dropLocked(names []string) {
	var dropped []string
	for _, name := range names {
		if _, ok := r.names[name]; ok {
			delete(r.names, name)
			dropped = append(dropped, name)
		}
	}
	p := r.publisher
	p.publishLocked(p.compiler.ReleaseClusters(r.client.Namespace, r.socket, dropped))
}

// close removes all clusters of the stream, which has ended.
func (r *clusterRequests) close() {
	r.publisher.mu.Lock()
	defer r.publisher.unlock()
	if r.closed {
		return
	}
	r.closed = true
	delete(r.publisher.requests, r)
	names := slices.Collect(maps.Keys(r.names))
	r.learnLocked(names, time.Now())
	r.dropLocked(names)
}

// proxylessRequests are the names that a proxyless client subscribes to on one stream. It
// is an [ads.SubscriptionHandler].
type proxylessRequests struct {
	publisher *Publisher
	namespace string // read-only

	// Publisher.mu guards what follows.
	names  map[xds.ID]struct{} // without scope
	closed bool
}

// Ask publishes what the client needs to call the names.
func (r *proxylessRequests) Ask(t xds.Type, names []string) {
	names = slices.DeleteFunc(slices.Clone(names), func(n string) bool { return !resources.IsProxylessName(t, n) })
	if len(names) == 0 {
		return
	}
	p := r.publisher
	p.mu.Lock()
	defer p.unlock()
	if r.closed {
		return
	}
	var added []string
	for _, name := range names {
		id := xds.ID{Type: t, Name: name}
		if _, ok := r.names[id]; !ok && len(r.names) < maxProxylessNames {
			r.names[id] = struct{}{}
			added = append(added, name)
		}
	}
	if len(added) > 0 {
		p.publishLocked(p.compiler.AddProxylessNames(p.o.Directory, r.namespace, t, added))
	}
}

// Drop removes names that the client no longer subscribes to.
func (r *proxylessRequests) Drop(t xds.Type, names []string) {
	r.publisher.mu.Lock()
	defer r.publisher.unlock()
	r.dropLocked(t, names)
}

func (r *proxylessRequests) dropLocked(t xds.Type, names []string) {
	var dropped []string
	for _, name := range names {
		id := xds.ID{Type: t, Name: name}
		if _, ok := r.names[id]; ok {
			delete(r.names, id)
			dropped = append(dropped, name)
		}
	}
	if len(dropped) > 0 {
		r.publisher.publishLocked(r.publisher.compiler.RemoveProxylessNames(r.namespace, t, dropped))
	}
}

// Close removes all names of the stream, which has ended.
func (r *proxylessRequests) Close() {
	r.publisher.mu.Lock()
	defer r.publisher.unlock()
	r.closed = true
	names := map[xds.Type][]string{}
	for id := range r.names {
		names[id.Type] = append(names[id.Type], id.Name)
	}
	for t, of := range names {
		r.dropLocked(t, of)
	}
}

package publish

import (
	"maps"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/budget/intake"
	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
)

const (
	// unservedThreshold is the number of refused or never served clusters at which a client is switched to the limited
	// route table, which requests no more clusters. Each cluster costs memory in the client. It switches back at half
	// that number.
	unservedThreshold = 64
	// maxUnserved limits a stream's unserved clusters until its client has switched to the limited route table.
	maxUnserved = 1 << 10
	// maxRequested limits the total number of clusters per stream.
	maxRequested = 1 << 15
	// maxProxylessNames limits the names per proxyless client. Such a client dials a few targets, and has a cluster for
	// each gRPC service behind them.
	maxProxylessNames = 1 << 11
)

// clusterRequests tracks the on-demand clusters of one stream. It implements [ads.Demand].
// xds/resources/requested.go has a diagram of a request.
type clusterRequests struct {
	publisher *Publisher
	// Read-only once addRequests has returned.
	client   resources.Client
	workload nodecache.Workload // the authenticated pod's workload; if zero, no dependencies are learned
	socket   string             // for calls without a cluster
	changed  chan struct{}      // capacity 1: the ADS server must ask for the current scopes

	// Publisher.mu guards the fields below.
	use            *namespaceUse
	set            *nameSet
	unknown        []string        // includes all names that have never been served
	needsUpstreams bool            // see preloadUpstreams
	names          map[string]bool // true if the client requested the cluster for a call, false if it was preloaded
	limitedMode    bool            // the client has the limited route table
	callsHeadless  bool            // see [resources.Client.CallsHeadless]
	closed         bool
	tls            *tlsStream // nil without mTLS

	isFromEarlierRelease bool // see [resources.Client.IsFromEarlierRelease]
}

// RequestedClusters returns the on-demand clusters that clients requested for calls, by node ID.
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

// Ask publishes the clusters, and placeholders for those that no workload serves or that do not fit.
func (r *clusterRequests) Ask(names []string, byClient bool) (scopes []xds.Scope) {
	r.publisher.inBatches(names, namesPerLock, func(batch []string) {
		if r.closed {
			return
		}
		r.set.admitLocked(clusterIDs(r.selectNewLocked(batch)), intake.NewNames, largeNameBytes, r.takeLocked)
		if byClient {
			r.markCalledLocked(batch)
		}
		if changed := r.updateScopesLocked(batch); changed != nil {
			scopes = changed
		}
	})
	return scopes
}

// resume implements [ads.View.Resume]. The clusters that the client has used go first, and those that were refused stay so
// until the other clients have had time to reconnect.
func (r *clusterRequests) resume(requested []string, held map[string]string, lacksModule bool) []xds.Scope {
	p := r.publisher
	var used, refused []string
	for name, version := range held {
		if resources.IsRefusedVersion(version) {
			refused = append(refused, name)
		} else {
			used = append(used, name)
		}
	}
	r.resumeNames(used, true)
	p.inBatches(refused, namesPerLock, func(batch []string) {
		if !r.closed {
			room := p.requestedRoomLocked(r.client.Namespace, intake.NewNames)
			r.set.refuseLocked(clusterIDs(r.selectNewLocked(batch)), nil, room)
		}
	})
	r.resumeNames(requested, false)
	p.mu.Lock()
	defer p.unlock()
	if r.closed {
		return nil
	}
	r.markCalledLocked(requested)
	r.isFromEarlierRelease = lacksModule
	if scopes := r.updateScopesLocked(r.allNamesLocked()); scopes != nil || !lacksModule {
		return scopes
	}
	return r.scopesLocked()
}

// resumeNames adds names from an earlier stream. areHeld is set if the client still has their clusters.
func (r *clusterRequests) resumeNames(names []string, areHeld bool) {
	p, level := r.publisher, intake.NewNames
	if areHeld {
		level = intake.KnownNames
	}
	take := func(ids []xds.ID) {
		r.acceptLocked(p.compiler.ResumeClusters(p.o.Directory, r.client.Namespace, r.socket, namesOf(ids), areHeld))
	}
	p.inBatches(names, maxRequested/4, func(batch []string) { // expired names make room for the next batch
		if r.closed {
			return
		}
		ids := clusterIDs(r.selectNewLocked(batch))
		if !areHeld {
			ids = r.set.skipDeadLocked(ids)
		}
		r.set.admitLocked(ids, level, usualNameBytes, take)
	})
}

// takeLocked implements [nameHolder].
func (r *clusterRequests) takeLocked(ids []xds.ID) {
	p := r.publisher
	names := namesOf(ids[:min(len(ids), maxRequested-len(r.names))])
	room := maxUnserved - r.countUnknownLocked()
	r.acceptLocked(p.compiler.RequestClusters(p.o.Directory, r.client.Namespace, r.socket, names, room))
	if r.isFromEarlierRelease {
		p.publishLocked(p.compiler.MergeRules())
	}
}

// heldLocked implements [nameHolder].
func (r *clusterRequests) heldLocked() []xds.ID { return clusterIDs(r.allNamesLocked()) }

// holdsLocked implements [nameHolder].
func (r *clusterRequests) holdsLocked(id xds.ID) bool {
	_, ok := r.names[id.Name]
	return ok && id.Type == xds.Cluster
}

// releaseLocked implements [nameHolder].
func (r *clusterRequests) releaseLocked(ids []xds.ID) {
	for _, id := range ids {
		if r.names[id.Name] {
			r.set.markRequestedLocked(id)
		}
	}
	r.dropLocked(namesOf(ids))
}

// usersLocked implements [nameHolder].
func (r *clusterRequests) usersLocked([]xds.ID) []xds.ID { return nil }

// explainLocked implements [nameHolder]. The server behind unknown.sock gets the reason from [Publisher.Refusal].
func (r *clusterRequests) explainLocked(id xds.ID, _ string) *explanation {
	id.Scope = resources.RefusedClusterScope(r.client.Namespace, r.socket)
	return r.publisher.addExplanationLocked(id, "", func() (*xds.Resource, error) {
		return resources.RefusedCluster(r.client.Namespace, r.socket, id.Name)
	})
}

// selectNewLocked returns the valid names that the client does not have yet, without duplicates, and up to maxRequested.
func (r *clusterRequests) selectNewLocked(names []string) []string {
	seen := map[string]bool{}
	added := slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		_, has := r.names[name]
		has, seen[name] = has || seen[name], true
		return has || !clustername.Parse(name).IsRequestable(r.client.Namespace)
	})
	if excess := len(r.names) + len(added) - maxRequested; excess > 0 {
		r.dropExpiredLocked(max(excess, maxRequested/16))
	}
	return added[:min(len(added), maxRequested-len(r.names))]
}

// dropExpiredLocked stops watching up to n names without a placeholder, starting with those that are unlikely to return.
func (r *clusterRequests) dropExpiredLocked(n int) {
	p := r.publisher
	var unassigned, others []string
	for name := range r.names {
		if !p.compiler.IsExpiredCluster(r.client.Namespace, name) {
			continue
		}
		if number := clustername.Parse(name).Number; number.IsValid() && !p.isAssigned(number) {
			unassigned = append(unassigned, name)
		} else {
			others = append(others, name)
		}
	}
	expired := slices.Concat(unassigned, others)
	r.dropLocked(expired[:min(n, len(expired))])
}

// acceptLocked adds the names that the compiler has accepted, and publishes their clusters.
func (r *clusterRequests) acceptLocked(u xds.Update, names []string) {
	r.publisher.publishLocked(u)
	for _, name := range names {
		r.names[name] = r.set.wasRequestedLocked(clusterID(name))
		r.publisher.addNameLocked(r.use, name)
	}
	r.unknown = append(r.unknown, names...)
}

// markCalledLocked records that the client has requested names for its calls.
func (r *clusterRequests) markCalledLocked(names []string) {
	for _, name := range names {
		if _, ok := r.names[name]; ok {
			r.names[name] = true
		} else {
			r.set.markRequestedLocked(clusterID(name))
		}
	}
	r.learnLocked(names, time.Now())
}

func (r *clusterRequests) allNamesLocked() []string { return slices.Collect(maps.Keys(r.names)) }

// countUnknownLocked returns the number of the client's placeholders for names that have never been served.
func (r *clusterRequests) countUnknownLocked() int {
	r.unknown = slices.DeleteFunc(r.unknown, func(name string) bool {
		_, has := r.names[name]
		return !has || !r.publisher.compiler.IsUnknownCluster(r.client.Namespace, name)
	})
	return len(r.unknown)
}

// updateScopesLocked selects the route tables of a client that has the given names, among others. It returns the new
// scopes, or nil.
func (r *clusterRequests) updateScopesLocked(names []string) []xds.Scope {
	changed := r.updateModeLocked()
	if !r.callsHeadless && r.publisher.compiler.CallsHeadless(r.client.Namespace, names) {
		r.callsHeadless, changed = true, true
	}
	if !changed {
		return nil
	}
	return r.scopesLocked()
}

// scopesLocked returns the client's scopes after a change.
func (r *clusterRequests) scopesLocked() []xds.Scope {
	notify.Wake(r.changed)
	if r.tls != nil {
		return r.tls.scopesLocked()
	}
	return r.plainScopesLocked()
}

// updateModeLocked switches the client to or from the limited route table, and reports whether it did.
func (r *clusterRequests) updateModeLocked() (changed bool) {
	p := r.publisher
	switch unknown := r.countUnknownLocked() + r.set.numRefused; {
	case r.limitedMode && unknown <= unservedThreshold/2:
		r.limitedMode = false
	case !r.limitedMode && unknown >= unservedThreshold && p.addModeLocked(r.use, resources.OnDemandLimited) == nil:
		r.limitedMode = true
		p.routeExchanges.Inc()
	default:
		return false
	}
	return true
}

// plainScopes implements [ads.View.Current] for a client without mTLS.
func (r *clusterRequests) plainScopes() ([]xds.Scope, error) {
	r.publisher.mu.Lock()
	defer r.publisher.unlock()
	return r.plainScopesLocked(), nil
}

// plainScopesLocked returns the client's current scopes, excluding those for mTLS.
func (r *clusterRequests) plainScopesLocked() []xds.Scope {
	client := r.client
	client.CallsHeadless = r.callsHeadless
	client.IsFromEarlierRelease = r.isFromEarlierRelease
	if r.limitedMode {
		return r.withPlaceholders(client, client.LimitedScopes())
	}
	return r.withPlaceholders(client, client.Scopes())
}

// withPlaceholders prepends the scopes that hide real clusters: those of re-entry clusters, and of the placeholders for
// clusters without endpoints. It appends the scope of the refused clusters.
func (r *clusterRequests) withPlaceholders(client resources.Client, scopes []xds.Scope) []xds.Scope {
	first := append(client.ReentryScopes(), xds.UnreadyScope(client.Namespace, r.socket))
	return append(slices.Concat(first, scopes), resources.RefusedClusterScope(client.Namespace, r.socket))
}

// learnLocked records clusters as dependencies of the workload if the client requested them itself and they are served.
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
	r.publisher.inBatches(names, namesPerLock, func(batch []string) {
		r.dropLocked(batch)
		r.set.forgetLocked(clusterIDs(batch))
	})
}

func (r *clusterRequests) dropLocked(names []string) {
	p := r.publisher
	var dropped []string
	for _, name := range names {
		if _, ok := r.names[name]; ok {
			delete(r.names, name)
			p.removeNameLocked(r.use, name)
			dropped = append(dropped, name)
		}
	}
	p.publishLocked(p.compiler.ReleaseClusters(r.client.Namespace, r.socket, dropped))
}

// close releases all clusters when the stream ends.
func (r *clusterRequests) close() { r.Drop(r.markClosed()) }

// markClosed returns the names that remain to be dropped.
func (r *clusterRequests) markClosed() []string {
	r.publisher.mu.Lock()
	defer r.publisher.unlock()
	if r.closed {
		return nil
	}
	r.closed = true
	r.set.closeLocked()
	r.publisher.removeRequestsLocked(r)
	names := r.allNamesLocked()
	r.learnLocked(names, time.Now())
	return names
}

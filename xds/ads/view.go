package ads

import (
	"errors"
	"maps"
	"slices"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads/internal/table"
)

// View defines which resources a client may see.
type View struct {
	// Scopes lists the client's scopes in precedence order. If several contain the same type and name, the first wins.
	Scopes []xds.Scope
	// Demand publishes the clusters that the client requests. It is nil if the client receives all clusters through its
	// wildcard.
	Demand Demand
	// Resume, if set, replaces [Demand.Ask] for the first request of a client that has had an earlier stream. requested has
	// the names that it subscribes to, and held the versions of its clusters. lacksModule is set if it has started without
	// the module, although its Envoy supports it.
	Resume func(requested []string, held map[string]string, lacksModule bool) []xds.Scope
	// Dialer, if set, publishes the resources that the client subscribes to by name.
	Dialer SubscriptionHandler
	// Fallback is searched after Scopes and holds fallbacks for nonexistent clusters. A fallback replaces a cluster
	// held from an earlier stream only once that cluster is known not to exist. [xds.Shared] means no fallbacks.
	Fallback xds.Scope
	// Wanted, if set, returns the clusters to preload for a client with a Demand. It is called once, before the first
	// response.
	Wanted func() []InitialCluster
	// Warnings describe features that the client requested but does not get or cannot use, one line each.
	Warnings []string
	// A signal on Changed makes the server call Current, which returns the client's new scopes, or a gRPC status error
	// that ends the stream. The new scopes must contain the same resource names as the old ones. Both fields may be
	// nil.
	Changed <-chan struct{}
	Current func() ([]xds.Scope, error)
	// HeldSecrets, if set, is called when a delta client subscribes to secrets. It receives the versions that the
	// client holds from an earlier stream, by name.
	HeldSecrets func(versions map[string]string)
	// RequiredListeners names the listeners that a delta client must accept before it gets its first route table. Envoy
	// finishes its initialization despite a rejected listener, but waits for routes. Nonexistent names are ignored.
	RequiredListeners []string
	// KeepsListeners lets a reconnecting delta client keep listeners that differ; see [xds.KeepRule].
	KeepsListeners bool
	// RewriteListener, if set, returns the client's own copy of a listener. It is called without locks held, whenever the
	// listener is sent. The copy keeps the listener's version, so a reconnecting delta client keeps the copy that it has.
	// An error ends the stream.
	RewriteListener func(*xds.Resource) (*xds.Resource, error)
	// Module is nil if the client gets the resources as they are published.
	Module *Module
	// Closed, if set, is called when the stream ends.
	Closed func()
}

// close notifies the view's callbacks that the stream has ended.
func (v *View) close() {
	if v.Closed != nil {
		v.Closed()
	}
	if v.Dialer != nil {
		v.Dialer.Close()
	}
}

// InitialCluster is a cluster that is sent before the client requests it. Nonexistent clusters are skipped.
type InitialCluster struct {
	Cluster string `json:"cluster"`
	// Origin is the reason why the cluster is preloaded.
	Origin string `json:"origin"`
}

// Demand publishes the clusters that one stream requests. Its methods are called without locks held and must be safe
// for concurrent use.
type Demand interface {
	// Ask publishes the named clusters before the server responds to the request. byClient is false if the server
	// subscribed on the client's behalf. Ask returns the client's new scopes, or nil if they are unchanged. New scopes
	// may differ only in their route tables.
	Ask(names []string, byClient bool) []xds.Scope
	// Drop is called when the client no longer requests the names.
	Drop(names []string)
}

// SubscriptionHandler publishes the listeners and clusters that one stream subscribes to by name, as proxyless gRPC
// clients do. Its methods are called without locks held and must be safe for concurrent use.
type SubscriptionHandler interface {
	// Ask publishes the named resources before the server responds to the request. Names may be repeated across calls.
	Ask(t xds.Type, names []string)
	// Drop is called when the client has unsubscribed from the names.
	Drop(t xds.Type, names []string)
	// Close is called when the stream ends. Any later call must be a no-op.
	Close()
}

// scopesOf converts a view's scopes to table scopes.
func (st *stream) scopesOf(v *View) table.Scopes {
	st.server.mu.Lock()
	defer st.server.mu.Unlock()
	scopes := st.server.table.NewScopes(v.Scopes, v.Fallback, v.Demand != nil)
	scopes.AddTo(&st.usedScopes)
	return scopes
}

// subscriptionHandler returns the handler for named subscriptions to the type, or nil.
func (st *stream) subscriptionHandler(t xds.Type) SubscriptionHandler {
	st.mu.Lock()
	defer st.mu.Unlock()
	if !t.HasWildcard() {
		return nil
	}
	return st.view.Dialer
}

func (st *stream) notifySubscribed(t xds.Type, names []string) {
	if h := st.subscriptionHandler(t); h != nil {
		if names = withoutWildcard(names); len(names) > 0 {
			h.Ask(t, names)
		}
	}
}

func (st *stream) notifyUnsubscribed(t xds.Type, names []string) {
	if h := st.subscriptionHandler(t); h != nil && len(names) > 0 {
		h.Drop(t, names)
	}
}

func withoutWildcard(names []string) []string {
	if !slices.Contains(names, wildcard) {
		return names
	}
	return slices.DeleteFunc(slices.Clone(names), func(n string) bool { return n == wildcard })
}

// SubscribeClusters subscribes all on-demand streams of the given node id to clusters, as if the client had requested
// them. Nonexistent clusters are skipped. It returns false if there is no such stream.
func (s *Server) SubscribeClusters(client string, names ...string) bool {
	found := false
	for _, st := range s.streamsOf(client) {
		if st.isOnDemand() {
			st.subscribeClusters(names)
			found = true
		}
	}
	return found
}

// streamsOf returns the streams with the given node id, in no particular order.
func (s *Server) streamsOf(client string) (streams []*stream) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for st := range s.streams {
		st.mu.Lock()
		if st.node != nil && st.node.GetId() == client {
			streams = append(streams, st)
		}
		st.mu.Unlock()
	}
	return streams
}

// Sees reports whether a scope is visible to any of the client's streams.
func (s *Server) Sees(client string, scope xds.Scope) bool {
	streams := s.streamsOf(client)
	s.mu.RLock()
	defer s.mu.RUnlock()
	return slices.ContainsFunc(streams, func(st *stream) bool {
		st.mu.Lock()
		defer st.mu.Unlock()
		return s.table.Includes(&st.scopes, scope)
	})
}

func (st *stream) subscribeClusters(names []string) {
	st.requestClusters(names, false)
	st.server.mu.RLock()
	defer st.server.mu.RUnlock()
	st.mu.Lock()
	defer st.mu.Unlock()
	tb, ts := &st.server.table, &st.types[xds.Cluster]
	for _, name := range names {
		id, ok := tb.ID(name)
		if !ok || ts.subscribed.Has(id) || tb.Resolve(xds.Cluster, id, &st.scopes, true) == nil {
			continue
		}
		ts.subscribed.Set(id)
		if !ts.held.Has(id) {
			ts.toSend.Set(id)
		}
	}
	st.wake()
}

// subscribeInitialClusters subscribes the client to its initial clusters once the server is ready, so that they are
// part of the first response; see nextResponses.
func (st *stream) subscribeInitialClusters() {
	if !st.server.isReady() {
		return
	}
	st.mu.Lock()
	list, due := st.view.Wanted, st.needsInitialClustersLocked()
	st.mu.Unlock()
	if !due {
		return
	}
	clusters := list()
	names := make([]string, len(clusters))
	for i, c := range clusters {
		names[i] = c.Cluster
	}
	if len(names) > 0 {
		st.subscribeClusters(names)
	}
	st.mu.Lock()
	st.view.Wanted, st.initialClusters = nil, clusters
	st.mu.Unlock()
}

func (st *stream) needsInitialClustersLocked() bool {
	return st.view.Wanted != nil && st.types[xds.Cluster].wildcard
}

// isOnDemand reports whether the client requests clusters by name.
func (st *stream) isOnDemand() bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.view.Demand != nil
}

// demandClusters publishes the clusters that a delta request subscribes to or holds.
func (st *stream) demandClusters(subscribe []string, held map[string]string) {
	st.mu.Lock()
	// A new Envoy subscribes to names only after its wildcard has had a response.
	resumes := !st.types[xds.Cluster].requested && (len(held) > 0 || slices.Contains(subscribe, wildcard))
	lacksModule := errors.Is(st.module.missing, errStartedWithoutModule)
	st.mu.Unlock()
	if !resumes || st.view.Resume == nil {
		st.requestClusters(subscribe, true)
		st.requestClusters(slices.Collect(maps.Keys(held)), false)
	} else if scopes := st.view.Resume(withoutWildcard(subscribe), held, lacksModule); scopes != nil {
		st.setDemandedScopes(scopes)
	}
}

// requestClusters publishes the clusters through the Demand, and applies any resulting change of scopes.
func (st *stream) requestClusters(names []string, byClient bool) {
	if names = withoutWildcard(names); len(names) == 0 {
		return
	}
	if scopes := st.view.Demand.Ask(names, byClient); scopes != nil {
		st.setDemandedScopes(scopes)
	}
}

// rewriteFunc returns the function that makes the client's own copy of a resource, or nil if the client gets the
// published ones. st.mu must be held.
func (st *stream) rewriteFunc(t xds.Type) func(*xds.Resource) (*xds.Resource, error) {
	var steps []func(*xds.Resource) (*xds.Resource, error)
	if t == xds.Listener && st.view.RewriteListener != nil {
		steps = append(steps, st.view.RewriteListener)
	}
	if (t == xds.Listener || t == xds.Cluster || t == xds.Route) && st.module.missing != nil {
		steps = append(steps, st.view.Module.Without)
	}
	if len(steps) == 0 {
		return nil
	}
	return func(r *xds.Resource) (_ *xds.Resource, err error) {
		for _, step := range steps {
			if r, err = step(r); err != nil {
				return nil, err
			}
		}
		return r, nil
	}
}

// setEntries sets the resources of a response. Both locks must be held.
func (st *stream) setEntries(r *table.Response, entries []*table.Entry, size int) {
	if rewrite := st.rewriteFunc(r.Type); rewrite != nil {
		r.SetRewrittenEntries(st.node.GetId(), entries, rewrite)
		return
	}
	r.SetEntries(&st.server.bodies, st.node.GetId(), entries, size, st.delta)
}

// viewChanged returns [View.Changed], or nil before the first request.
func (st *stream) viewChanged() <-chan struct{} {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.view.Changed
}

// setDemandedScopes applies the scopes that a request has led to, before that request gets a response. It prefers those of
// [View.Current], because the sending goroutine may have applied newer ones meanwhile.
func (st *stream) setDemandedScopes(scopes []xds.Scope) {
	if st.view.Current == nil {
		st.setScopes(scopes, st.scopesAsked.Add(1))
		return
	}
	if err := st.setCurrentScopes(); err != nil {
		st.end(err)
	}
}

// setCurrentScopes applies [View.Current].
func (st *stream) setCurrentScopes() error {
	question := st.scopesAsked.Add(1)
	scopes, err := st.view.Current()
	if err != nil {
		return err
	}
	st.setScopes(scopes, question)
	return nil
}

// setScopes replaces the client's scopes and queues the resources that differ, unless a later question was answered first.
func (st *stream) setScopes(list []xds.Scope, question uint64) {
	scopes := st.scopesOf(&View{Scopes: list, Demand: st.view.Demand, Fallback: st.view.Fallback})
	st.server.mu.RLock()
	defer st.server.mu.RUnlock()
	st.mu.Lock()
	defer st.mu.Unlock()
	if question < st.scopesApplied {
		return
	}
	before := st.scopes
	st.scopes, st.scopesApplied = scopes, question
	for t := range xds.Types() {
		tb, ts := &st.server.table, &st.types[t]
		var ids table.IDSet
		ids.Unite(ts.subscribed)
		ids.Unite(ts.held)
		for id := range ids.All() {
			named := ts.subscribed.Has(id)
			e, old := tb.Resolve(t, id, &st.scopes, named), tb.Resolve(t, id, &before, named)
			if e == nil || old != nil && old.Resource.Version == e.Resource.Version {
				continue
			}
			if ts.rejected.Has(id) {
				ts.stopWithholding(id)
			}
			ts.toSend.Set(id)
		}
	}
	st.wake()
}

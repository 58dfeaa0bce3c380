// Package balance sets the weights of pods from the calls that this node's sidecars and proxyless clients report.
//
//	sidecar ──failed, slow and sampled calls──▶ method ──▶ evidence, speed ──▶ weight ──▶ steering ──▶ compiler
//	        ◀──percentage, slow threshold── sampling            ▼                  ▲
//	                                                         findings     other nodes' findings, zone
//
// Each call is compared with the other pods' calls to its method. Unusual calls add up to evidence, which lowers the
// pod's weight and expires with time. A [trial] finds out whether a slow pod only lacks calls, and the [scheduler] chooses how
// sidecars use their active requests. If all pods are slow, weights cannot help, and package shedding limits the calls.
// Proxyless clients report only counts, from which [progress] derives samples.
// docs/internals/balancer.md lists each mechanism with the scenario that needs it.
//
// Reports are not trusted. A sidecar's calls count only for the pools of its own namespace, and every namespace has a
// bounded share of memory and CPU time.
package balance

import (
	"context"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fingerpost/fingerpost/agent/internal/balance/sampling"
	"github.com/fingerpost/fingerpost/internal/budget/fairshare"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

const (
	// batchTime is the minimum time between evaluations.
	batchTime = 50 * time.Millisecond
	// idleInterval is the time between evaluations while no calls arrive.
	idleInterval = 10 * time.Second
	// forgetPoolAfter is how long a pool without calls is kept.
	forgetPoolAfter = 15 * time.Minute
	// maxMembers limits the members with samples across all pools. Each takes about 1 kB.
	maxMembers = 32 << 10
)

// Options configures a [Balancer]. Fields are required unless noted. The functions are called without any lock held.
type Options struct {
	Node string // the name of this node
	// PoolOf returns the pool of a cluster, and Members returns a pool's members by priority. See
	// [resources.Compiler.PoolOf] and [resources.Compiler.PoolMembers].
	PoolOf  func(namespace, cluster string) (resources.PoolID, bool)
	Members func(resources.PoolID) [][]resources.PoolMember
	// PodAt returns the running pod with an address, even if it is not ready, or nil. It may be nil.
	PodAt func(netip.Addr) *nodecache.Pod
	// IsStreaming reports whether a method of an owner is known to be a streaming method.
	IsStreaming func(owner nodecache.OwnerKey, path string) bool
	// Steer publishes a pool's steering. nil restores the default.
	Steer       func(resources.PoolID, *resources.Steering)
	SetSampling sampling.SetFilter
	// Share receives all of this node's findings for a pool whenever they change. It may be nil, and must not block.
	Share func(resources.PoolID, []Finding)
	// Count receives each call that a pod's sidecar reports, with the number of calls that it stands for. It may be nil.
	Count func(pod string, c *Call, calls float64)
	// Shedding returns a pool's policy for load shedding. SetLimits replaces the limits for the calls in flight of a pod's
	// sidecar, by cluster. Both may be nil, which disables load shedding.
	Shedding  func(resources.PoolID) resources.SheddingPolicy
	SetLimits func(pod string, limits map[string]uint32)

	Logger  *slog.Logger
	Metrics prometheus.Registerer
}

// Balancer turns the calls of this node's sidecars into weights. All methods are safe for concurrent use.
type Balancer struct {
	o         Options
	demotions *prometheus.CounterVec
	demoted   *prometheus.GaugeVec
	wake      chan struct{}
	queries   chan chan []callstats.Pool

	// Owned by the goroutine of Run.
	sidecars     map[string]*sidecar // by pod
	proxyless    map[string]*client  // by pod
	pools        map[resources.PoolID]*pool
	members      map[string]int                 // number of members, by the namespace of their pool
	total        int                            // sum of members
	peerFindings map[resources.PoolID][]Finding // of other nodes
	budget       *sampling.Budget

	// mu guards inbox, loads and newPeerFindings.
	mu              sync.Mutex
	inbox           map[string]*queue // by pod; a key without calls means that the sidecar is connected
	loads           map[string][]Load // by pod
	newPeerFindings map[resources.PoolID][]Finding
}

// New returns a balancer. It does nothing until [Balancer.Run] is called.
func New(o Options) *Balancer {
	b := &Balancer{
		o: o, wake: make(chan struct{}, 1), queries: make(chan chan []callstats.Pool), inbox: map[string]*queue{},
		sidecars: map[string]*sidecar{}, pools: map[resources.PoolID]*pool{}, members: map[string]int{},
		peerFindings: map[resources.PoolID][]Finding{}, newPeerFindings: map[resources.PoolID][]Finding{},
		proxyless: map[string]*client{}, loads: map[string][]Load{},
		budget: sampling.NewBudget(o.SetSampling),
		demotions: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "fingerpost_demotions_total",
			Help: "Number of times that a slow or failing pod was demoted for the callers in a namespace.",
		}, []string{"source_workload_namespace", "reason"}),
		demoted: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "fingerpost_demoted_pods",
			Help: "Number of a service's pods that are demoted for the callers in a namespace.",
		}, []string{"source_workload_namespace", "destination_service", "reason"}),
	}
	o.Metrics.MustRegister(b.demotions, b.demoted)
	return b
}

// Observe records calls of the sidecar of a pod on this node ("namespace/name"). Call it without calls when the sidecar
// connects, which starts its sampling, and at least once a minute while it stays connected. It does not block.
func (b *Balancer) Observe(pod string, calls ...Call) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.queueLocked(pod).add(calls)
	notify.Wake(b.wake)
}

// SetStreams records the open streams of a pod's sidecar by cluster, which count against its limits. It keeps the map,
// and does not block.
func (b *Balancer) SetStreams(pod string, byCluster map[string]uint32) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.queueLocked(pod).streams = byCluster
}

func (b *Balancer) queueLocked(pod string) *queue {
	if b.inbox[pod] == nil {
		b.inbox[pod] = &queue{}
	}
	return b.inbox[pod]
}

// SetPeerFindings replaces the findings of other nodes for a pool. The caller must have authenticated them, and must
// withdraw them when they expire. It does not block.
func (b *Balancer) SetPeerFindings(id resources.PoolID, findings []Finding) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.newPeerFindings[id] = findings
	notify.Wake(b.wake)
}

// Run evaluates calls until ctx is canceled.
func (b *Balancer) Run(ctx context.Context) {
	wake, timer := b.wake, time.NewTimer(idleInterval)
	defer timer.Stop()
	var evaluatedAt time.Time
	for {
		select {
		case <-wake:
			wake = nil
			timer.Reset(time.Until(evaluatedAt.Add(batchTime)))
		case <-timer.C:
			wake, evaluatedAt = b.wake, time.Now()
			timer.Reset(b.evaluate(evaluatedAt))
		case response := <-b.queries:
			response <- b.report(time.Now())
		case <-ctx.Done():
			return
		}
	}
}

// Pools returns the pools that had calls in the last minute or have a demoted member. It returns nil if ctx ends first.
func (b *Balancer) Pools(ctx context.Context) []callstats.Pool {
	response := make(chan []callstats.Pool, 1)
	select {
	case b.queries <- response:
		return <-response
	case <-ctx.Done():
		return nil
	}
}

// evaluate processes the queued calls, and publishes the resulting changes. It returns the longest time until it must
// be called again.
func (b *Balancer) evaluate(now time.Time) time.Duration {
	b.mu.Lock()
	inbox, loads, peerFindings := b.inbox, b.loads, b.newPeerFindings
	b.inbox, b.loads, b.newPeerFindings = map[string]*queue{}, map[string][]Load{}, map[resources.PoolID][]Finding{}
	b.mu.Unlock()
	for id, findings := range peerFindings {
		if b.peerFindings[id] = findings; len(findings) == 0 {
			delete(b.peerFindings, id)
		}
		if p := b.pools[id]; p != nil {
			p.setPeerFindings(findings, now)
		}
	}
	for _, pod := range slices.Sorted(maps.Keys(inbox)) { // sorted, so that a simulation is reproducible
		if b.sidecars[pod] == nil {
			b.sidecars[pod] = newSidecar(pod, b.budget.Add(pod, now))
		}
		b.receive(b.sidecars[pod], inbox[pod], now)
	}
	for _, pod := range slices.Sorted(maps.Keys(loads)) {
		if b.proxyless[pod] == nil {
			b.proxyless[pod] = newClient(pod)
		}
		b.receiveLoads(b.proxyless[pod], loads[pod], now)
	}
	maps.DeleteFunc(b.proxyless, func(_ string, c *client) bool { return now.Sub(c.seenAt) > forgetSidecarAfter })
	next := min(b.budget.Divide(now), idleInterval)
	for _, p := range b.pools {
		if now.Sub(p.calledAt) > forgetPoolAfter {
			b.removePool(p, now)
			continue
		}
		next = min(next, b.protect(p, now))
		if p.needsReview(now) {
			b.review(p, now)
		}
		if p.isPending() {
			next = min(next, pendingInterval)
		}
	}
	for pod, s := range b.sidecars {
		if now.Sub(s.seenAt) > forgetSidecarAfter {
			delete(b.sidecars, pod)
			b.budget.Remove(pod)
			s.limits.Close()
		}
		if limits := s.limits.TakeLimits(); limits != nil {
			b.o.SetLimits(pod, limits)
		}
	}
	return next
}

// receive adds a sidecar's calls to their pools.
func (b *Balancer) receive(from *sidecar, q *queue, now time.Time) {
	from.seenAt = now
	if q.streams != nil {
		from.limits.SetStreams(q.streams)
	}
	for _, cluster := range q.shed {
		from.limits.NoteShed(cluster, now)
	}
	lookups := maxLookups
	for i := range q.calls {
		call := &q.calls[i]
		weight, ok := from.sampler.Count(sampling.Report{
			End: call.End, Total: call.Total, Sampled: call.Sampled, Tapped: call.Tapped, Hidden: call.Hidden,
			IsAlwaysLogged: call.IsAlwaysLogged,
		}, q.scale())
		if !ok {
			continue
		}
		s := newSample(call, weight, now)
		if b.o.Count != nil {
			b.o.Count(from.pod, call, s.Calls)
		}
		if p := b.poolOf(from.client, call.Cluster, &lookups, now); p != nil {
			b.add(p, from, call, &s, now)
		}
	}
}

// add adds a call to its pool.
func (b *Balancer) add(p *pool, from *sidecar, call *Call, s *sample, now time.Time) {
	m := b.member(p, call.Addr, now)
	isDescribed := m != nil && b.o.IsStreaming(m.Pod.Owner, call.Method)
	isStream := isDescribed || call.LooksLikeStream
	if !isStream {
		b.addToOverload(p, from, call, s, now)
	}
	if m == nil || len(p.members) < 2 {
		s.isStream = isStream
		b.addUncompared(p, m, call.Addr, s, now)
		return
	}
	from.sampler.NoteUse(p.demoted > 0, now)
	p.scheduler.noteStreams(from.limits.Streams(call.Cluster), now)
	if isStream {
		s.setStream(call.FirstResponse, isDescribed)
	}
	p.add(from, m, b.method(p, call.Method), s, now)
}

// addUncompared adds a call that cannot affect weights to the totals. m is the pool's only member, or nil.
func (b *Balancer) addUncompared(p *pool, m *member, addr netip.Addr, s *sample, now time.Time) {
	if s.outcome == TimedOut && s.verdict == callstats.VerdictSuccess {
		s.outcome = untimed // a stream that delivered messages
	}
	switch {
	case m == nil && p.isAdaptive:
		b.addToDeparted(p, addr, s, now)
	case m != nil && len(p.departed) > 0: // the report compares it with them
		p.rotate(now)
		m.totals[1].add(s)
	}
}

// member records a call to a pool, and returns the member at the address or nil.
func (b *Balancer) member(p *pool, addr netip.Addr, now time.Time) *member {
	p.calledAt = now
	if p.byAddr[addr] == nil && now.Sub(p.loadedAt) > minMembersAge {
		b.refresh(p, now)
	}
	return p.byAddr[addr]
}

// method returns a method's history. If there is no room for another, it returns a history that such methods share.
func (b *Balancer) method(p *pool, name string) *method {
	if p.methods[name] == nil && (!b.hasRoom(p.id.Namespace) || len(p.methods) >= maxMethods-1) {
		name = ""
	}
	if p.methods[name] == nil {
		p.methods[strings.Clone(name)] = &method{}
		b.account(p.id.Namespace, methodSize)
	}
	return p.methods[name]
}

func (b *Balancer) hasRoom(namespace string) bool {
	return fairshare.MayGrow(b.members[namespace], b.total, maxMembers)
}

// refresh reloads a pool's members, and frees its unused methods.
func (b *Balancer) refresh(p *pool, now time.Time) {
	before := p.size()
	priorities := b.o.Members(p.id)
	p.setMembers(p.spillOver.apply(priorities), now)
	p.isAdaptive = priorities != nil
	if !p.isAdaptive {
		clear(p.departed) // they still get calls, which are no longer measured
	}
	maps.DeleteFunc(p.methods, func(_ string, h *method) bool { return now.Sub(h.usedAt) > forgetPoolAfter })
	p.setPeerFindings(b.peerFindings[p.id], now)
	b.account(p.id.Namespace, p.size()-before)
}

func (b *Balancer) account(namespace string, members int) {
	// A single large Service can exceed a namespace's share, and must not use up the shares of others.
	const share = maxMembers / 4
	before := b.members[namespace]
	b.total += min(before+members, share) - min(before, share)
	if b.members[namespace] += members; b.members[namespace] == 0 {
		delete(b.members, namespace)
		b.demotions.DeletePartialMatch(prometheus.Labels{"source_workload_namespace": namespace})
	}
}

// review updates a pool's weights and publishes any change.
func (b *Balancer) review(p *pool, now time.Time) {
	if now.Sub(p.loadedAt) > membersAge || p.hasSlowStart() && now.Sub(p.loadedAt) >= minMembersAge {
		b.refresh(p, now)
	}
	demoted := p.demoted
	changed := p.review(now)
	if steering, ok := p.steer(now); ok {
		b.o.Steer(p.id, steering)
	}
	b.share(p, p.findings(now))
	for _, m := range changed {
		b.logDemotion(p, m)
	}
	if len(changed) > 0 || p.demoted != demoted {
		b.updateGauge()
	}
}

func (b *Balancer) share(p *pool, findings []Finding) {
	if b.o.Share != nil && !slices.Equal(findings, p.shared) {
		p.shared = findings
		b.o.Share(p.id, slices.Clone(findings))
	}
}

func (b *Balancer) removePool(p *pool, now time.Time) {
	p.overload.Close(now)
	if p.isSteered {
		b.o.Steer(p.id, nil)
	}
	b.share(p, nil)
	b.account(p.id.Namespace, -p.size())
	if delete(b.pools, p.id); p.demoted > 0 {
		b.updateGauge()
	}
}

package kernel

import (
	"context"
	"fmt"
	"iter"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/bpf/reset"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// silentFor is how long a connection to an unreachable node must be silent before it is reset.
	silentFor = 500 * time.Millisecond
	// probesBeforeReset is how many probes, silentFor apart, must get no response if a connection's peer is unknown.
	probesBeforeReset = 2
	// scanInterval is the interval between scans for new connections to an unreachable node. Pods keep opening them
	// until Kubernetes marks the node NotReady, which takes most of fastScanPeriod. After that, slowScanInterval applies.
	scanInterval     = time.Second
	fastScanPeriod   = time.Minute
	slowScanInterval = 10 * time.Second
	// pauseFactor limits the time spent scanning: each scan is followed by a pause of at least pauseFactor times its
	// duration. Most calls in flight are reset in the urgentPeriod at the start of an outage, which has a lower factor.
	pauseFactor       = 20
	urgentPauseFactor = 2
	urgentPeriod      = 2 * time.Second

	// slowLimit distinguishes slow nodes from dead ones: a node that recovers within this time after a reset was only
	// slow. Few calls have a longer deadline.
	slowLimit = 15 * time.Second
	// slowFor is how long a node stays marked as slow. Its next outage in that time gets a grace period of slowLimit.
	slowFor = 10 * time.Minute
)

// Resetter implements the reset component. It resets connections from local pods to pods on unreachable nodes, so that
// in-flight calls fail immediately or are retried elsewhere.
//
//	SetNodeStates: node unreachable ──▶ scan connections to its pods ──0.5 s──▶ reset those that stayed silent
//	                                               ▲                                     │
//	                                               └──────── every second ───────────────┘
//
// An eBPF data plane can translate a ClusterIP per packet, so that neither conntrack nor the socket knows the peer. If
// such a Service has a pod on an unreachable node, its connections are probed, and reset if nothing responds.
//
// All methods except Run and Close are safe for concurrent use.
type Resetter struct {
	// Set at creation, read-only.
	o     Options
	log   *slog.Logger
	open  func() (podSockets, error) // nil if the component is disabled
	paths *Paths                     // supplies connections that bypass conntrack

	lost    atomic.Pointer[[]string] // sorted names of the unreachable nodes
	changed chan struct{}            // signals a change to lost
	count   atomic.Uint64            // connections reset so far

	// The fields below are owned by Run.
	sockets podSockets           // nil until opening succeeds
	outages map[string]*outage   // by node name
	slow    map[string]time.Time // when each slow node recovered
	silent  map[reset.Connection]silence
	// searchAt is the earliest time for the next step of a search.
	searchAt time.Time
	failed   bool // a scan failure has been logged
}

// podSockets finds and resets the sockets of local pods. It is implemented by [reset.Resetter].
type podSockets interface {
	Find(match func(*reset.Connection) bool, untracked []reset.Connection) ([]reset.Socket, error)
	Search(pairs iter.Seq2[netip.Addr, netip.AddrPort]) ([]reset.Connection, error)
	Probe(reset.Socket) (expectsResponse bool, err error)
	Reset(reset.Socket) (closed bool, err error)
	Close()
}

// outage is a period during which a node is unreachable.
type outage struct {
	began   time.Time
	resetAt time.Time // time of the first reset; zero if there was none
	// openUntil is the end of the grace period in which connections are left open; zero if there is none.
	openUntil time.Time
	search    *connectionSearch // nil until it is needed
}

// silence tracks how long a connection has received nothing.
type silence struct {
	segments uint32    // segments received when the silence began
	since    time.Time // or the time of the last probe
	failed   bool      // a failure has been logged

	// Only for a connection whose peer is unknown.
	probes    int  // in a row, without a response
	responded bool // the peer is not on a node that is currently unreachable
}

// NewResetter returns a resetter. It is off if disabled is set, or if the kernel or the agent's capabilities do not
// support it.
func NewResetter(o Options, paths *Paths, disabled bool) *Resetter {
	o.Logger = o.Logger.With("part", health.Reset)
	if disabled {
		return newResetter(o, paths, nil)
	}
	return newResetter(o, paths, func() (podSockets, error) { return reset.Open(o.Logger) })
}

func newResetter(o Options, paths *Paths, open func() (podSockets, error)) *Resetter {
	r := &Resetter{
		o: o, log: o.Logger, open: open, paths: paths, changed: make(chan struct{}, 1),
		outages: map[string]*outage{}, slow: map[string]time.Time{}, silent: map[reset.Connection]silence{},
	}
	if open == nil {
		o.Health.Set(health.Reset, health.Off(health.Disabled, "switched off (--reset=false)"))
	} else {
		r.tryOpen()
	}
	return r
}

// tryOpen reports whether connections can now be reset.
func (r *Resetter) tryOpen() bool {
	sockets, err := r.open()
	if err == nil {
		r.sockets = sockets
		r.o.Health.Set(health.Reset, health.OK)
		return true
	}
	changed := r.o.Health.Set(health.Reset, health.Failed(err))
	if changed {
		r.log.Info("connections to unreachable nodes will not be reset", "reason", err)
	}
	return false
}

// Close releases the kernel resources. Call it after Run has returned.
func (r *Resetter) Close() {
	if r.sockets != nil {
		r.sockets.Close()
	}
}

// Connections returns how many connections were reset.
func (r *Resetter) Connections() uint64 { return r.count.Load() }

// SetNodeStates updates the set of unreachable nodes. It does not block.
func (r *Resetter) SetNodeStates(states map[string]nodecache.NodeState) {
	var lost []string
	for node, state := range states {
		if state == nodecache.NodeLost && node != r.o.Node {
			lost = append(lost, node)
		}
	}
	slices.Sort(lost)
	r.lost.Store(&lost)
	notify.Wake(r.changed)
}

// Run resets connections until ctx is canceled.
func (r *Resetter) Run(ctx context.Context) {
	if r.open == nil {
		return
	}
	if r.sockets == nil && !retryUntil(ctx, r.tryOpen) {
		return
	}
	next := time.NewTimer(0)
	next.Stop()
	defer next.Stop()
	for {
		select {
		case <-r.changed:
			r.setLost(*r.lost.Load())
		case <-next.C:
		case <-ctx.Done():
			return
		}
		if pause := r.scan(); pause > 0 {
			next.Reset(pause)
		} else {
			next.Stop()
		}
	}
}

// setLost starts and ends outages to match the list of unreachable nodes.
func (r *Resetter) setLost(lost []string) {
	now := time.Now()
	maps.DeleteFunc(r.slow, func(_ string, at time.Time) bool { return now.Sub(at) >= slowFor })
	for node, o := range r.outages {
		if slices.Contains(lost, node) {
			continue
		}
		delete(r.outages, node)
		switch {
		case !o.openUntil.IsZero(), !o.resetAt.IsZero() && now.Sub(o.resetAt) < slowLimit:
			r.slow[node] = now
			r.log.Info("unreachable node recovered quickly; connection resets will be delayed in its next outage", "node", node, "for", slowLimit)
		default:
			delete(r.slow, node)
		}
	}
	for _, node := range lost {
		if r.outages[node] != nil {
			continue
		}
		o := &outage{began: now}
		if _, slow := r.slow[node]; slow {
			o.openUntil = now.Add(slowLimit)
		}
		r.outages[node] = o
		maps.DeleteFunc(r.silent, func(_ reset.Connection, s silence) bool { return s.responded })
	}
	r.setState()
}

// setState reports the nodes that are in a grace period in the component's health state.
func (r *Resetter) setState() {
	var open []string
	for node, o := range r.outages {
		if !o.openUntil.IsZero() {
			open = append(open, node)
		}
	}
	state := health.OK
	if len(open) > 0 {
		slices.Sort(open)
		state = health.On(health.Degraded, fmt.Sprintf(
			"connections to %s stay open for %v because of a recent brief outage", strings.Join(open, ", "), slowLimit))
	}
	r.o.Health.Set(health.Reset, state)
}

// dueNodes returns the unreachable nodes that are not in a grace period. next is the delay until the next scan, or 0 if
// none is needed.
func (r *Resetter) dueNodes(now time.Time) (nodes []string, next time.Duration) {
	for node, o := range r.outages {
		if now.Before(o.openUntil) {
			next = scanInterval
			continue
		}
		if !o.openUntil.IsZero() {
			o.openUntil = time.Time{}
			r.setState()
		}
		switch {
		case now.Sub(o.began) < fastScanPeriod:
			next = scanInterval
		case next == 0:
			next = slowScanInterval
		}
		nodes = append(nodes, node)
	}
	return nodes, next
}

// scan resets the silent connections to unreachable nodes, and continues the search for older connections. It returns
// the delay until the next scan, or 0 if none is needed.
func (r *Resetter) scan() time.Duration {
	now := time.Now()
	nodes, next := r.dueNodes(now)
	if len(nodes) == 0 {
		clear(r.silent)
		return next
	}
	targets := newLostTargets(r.o, nodes)
	sockets, err := r.sockets.Find(targets.match, r.untracked())
	next = min(next, r.resetSilent(sockets, targets, now))
	pause := pauseFactor * time.Since(now)
	if slices.ContainsFunc(nodes, func(node string) bool { return now.Sub(r.outages[node].began) < urgentPeriod }) {
		pause = urgentPauseFactor * time.Since(now)
	}
	if err == nil && !targets.usesConntrack {
		var afterSearch time.Duration
		afterSearch, err = r.continueSearch(nodes, now)
		next = min(next, afterSearch)
	}
	if err != nil && !r.failed {
		r.log.Warn("failed to list connections to unreachable nodes; retrying", "error", err)
	}
	r.failed = err != nil
	return max(max(next, pause)-time.Since(now), time.Nanosecond)
}

// continueSearch takes a step of one unfinished search, if it is time. It returns the longest acceptable delay until
// the next scan.
func (r *Resetter) continueSearch(nodes []string, now time.Time) (time.Duration, error) {
	for _, node := range nodes {
		o := r.outages[node]
		if o.search == nil {
			o.search = newConnectionSearch(r.o, node, r.paths.predatesObserver)
		}
		if o.search.isDone() {
			continue
		}
		if now.Before(r.searchAt) {
			return r.searchAt.Sub(now), nil
		}
		r.searchAt = now.Add(scanInterval)
		before := len(o.search.found)
		err := o.search.step(r.sockets)
		if len(o.search.found) > before {
			return 0, err
		}
		return scanInterval, err
	}
	return slowScanInterval, nil
}

// resetSilent resets the sockets that have been silent for long enough. It returns the longest acceptable delay until
// the next scan.
func (r *Resetter) resetSilent(sockets []reset.Socket, targets *lostTargets, now time.Time) (next time.Duration) {
	next = slowScanInterval
	silent, closed := map[reset.Connection]silence{}, map[string]int{}
	for _, s := range sockets {
		node, isCertain := targets.nodeOf(s.Peer.Addr())
		state, known := r.silent[s.Connection]
		if !known || state.segments != s.Segments {
			state = silence{segments: s.Segments, since: now, responded: known && !isCertain}
		}
		isDue := now.Sub(state.since) >= silentFor
		switch {
		case state.responded:
		case !isCertain && (state.probes == 0 || isDue && state.probes < probesBeforeReset):
			r.probe(s, &state, now)
		case isDue && r.reset(s, &state):
			closed[node]++
			continue
		}
		remaining := silentFor - now.Sub(state.since)
		if remaining > 0 && (isCertain || state.probes > 0) {
			next = min(next, remaining)
		}
		silent[s.Connection] = state
	}
	r.silent = silent
	for node, n := range closed {
		if o := r.outages[node]; o.resetAt.IsZero() {
			o.resetAt = now
		}
		r.count.Add(uint64(n))
		r.log.Info("reset connections to an unreachable node", "node", node, "connections", n)
	}
	return next
}

// probe requests a response from the peer of a socket.
func (r *Resetter) probe(s reset.Socket, state *silence, now time.Time) {
	expectsResponse, err := r.sockets.Probe(s)
	if err != nil && !state.failed {
		state.failed = true
		r.log.Warn("failed to probe a connection to a Service with pods on an unreachable node",
			"pod", s.Pod, "to", s.Peer, "error", err)
	}
	state.since = now
	if expectsResponse {
		state.probes++
	} else {
		state.probes = 0
	}
}

// reset resets a socket's connection and reports whether it is now closed.
func (r *Resetter) reset(s reset.Socket, state *silence) bool {
	closed, err := r.sockets.Reset(s)
	if err != nil && !state.failed {
		state.failed = true
		r.log.Warn("failed to reset a connection to an unreachable node", "pod", s.Pod, "to", s.Peer, "error", err)
	}
	return closed
}

// untracked returns the connections that the observe component or a search has found. Conntrack misses connections that
// bypass netfilter, as with Cilium's eBPF host routing.
func (r *Resetter) untracked() []reset.Connection {
	open, _ := r.paths.Observer().Open() // fails only if the observer was just closed
	connections := make([]reset.Connection, len(open))
	for i, c := range open {
		connections[i] = reset.Connection{Pod: c.Local, Remote: c.Remote, Peer: c.Remote}
	}
	for _, o := range r.outages {
		if o.search != nil {
			connections = append(connections, o.search.found...)
		}
	}
	return connections
}

// addresses returns the addresses of the pods that have not exited. Host-network pods, which have the node's address,
// are included only if hostNetwork is set.
func addresses(pods []*kube.Record, hostNetwork bool) map[netip.Addr]bool {
	addrs := make(map[netip.Addr]bool, len(pods))
	for _, p := range pods {
		if p.HostNetwork && !hostNetwork || p.Reason == kube.ReasonSucceeded || p.Reason == kube.ReasonFailed {
			continue
		}
		for _, addr := range append([]netip.Addr{p.Addr}, p.More...) {
			if addr.IsValid() {
				addrs[addr] = true
			}
		}
	}
	return addrs
}

package kernel

import (
	"context"
	"fmt"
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
	// silentFor is how long a connection to a lost node must have received nothing before it is reset.
	silentFor = 500 * time.Millisecond
	// resetInterval is how often new connections to a lost node are looked for. Pods open them until Kubernetes finds
	// the node NotReady, which takes most of firstPeriod. From then on the interval is laterInterval.
	resetInterval = time.Second
	firstPeriod   = time.Minute
	laterInterval = 10 * time.Second
	// maxShare limits the time that is spent looking: a look is followed by a pause of maxShare times its length.
	maxShare = 20

	// slowLimit is the time after a reset within which a node comes back that was slow rather than dead. Calls rarely
	// wait longer for an answer.
	slowLimit = 15 * time.Second
	// slowFor is for how long such a node gets slowLimit more if it is lost again.
	slowFor = 10 * time.Minute
)

// Resetter resets the connections of this node's pods to pods of lost nodes (part reset), so that calls on their way
// fail at once or are tried elsewhere.
//
//	SetNodeStates: a node is lost ──▶ connections to its pods are noted ──0.5 s──▶ those that have received nothing
//	                                               ▲                                 since are reset
//	                                               └──────── every second ───────────────┘
//
// All methods but Run and Close are safe for concurrent use.
type Resetter struct {
	// Set at creation, read-only.
	o       Options
	log     *slog.Logger
	sockets podSockets // nil: off
	paths   *Paths     // has connections that the host does not track

	lost    atomic.Pointer[[]string] // the names of the lost nodes, sorted
	changed chan struct{}            // has an element after a change of lost
	count   atomic.Uint64            // of reset connections

	// Run owns what follows.
	outages map[string]*outage   // by the lost node
	slow    map[string]time.Time // when a node came back that was slow rather than dead
	silent  map[reset.Connection]silence
	failed  bool // the log says that connections cannot be found
}

// podSockets are the sockets of this node's pods. It is a [reset.Resetter].
type podSockets interface {
	Find(match func(*reset.Connection) bool, untracked []reset.Connection) ([]reset.Socket, error)
	Reset(reset.Socket) (closed bool, err error)
	Close()
}

// outage is the time in which a node is lost.
type outage struct {
	began   time.Time
	resetAt time.Time // when the first connection was reset; zero: none was
	// openUntil is how long connections are left open; zero: they are not.
	openUntil time.Time
}

// silence is since when a connection has received nothing.
type silence struct {
	segments uint32 // received before
	since    time.Time
	failed   bool // an error of the connection is in the log
}

// NewResetter returns a resetter, which is off if the caller disables it, or if the kernel or the rights of the agent
// do not suffice.
func NewResetter(o Options, paths *Paths, disabled bool) *Resetter {
	o.Logger = o.Logger.With("part", health.Reset)
	if disabled {
		return newResetter(o, paths, nil, health.Off(health.Disabled, "switched off (--reset=false)"))
	}
	sockets, err := reset.Open(o.Logger)
	if err != nil {
		o.Logger.Info("connections to lost nodes are left open", "reason", err)
		return newResetter(o, paths, nil, health.Failed(err))
	}
	return newResetter(o, paths, sockets, health.OK)
}

func newResetter(o Options, paths *Paths, sockets podSockets, state health.State) *Resetter {
	o.Health.Set(health.Reset, state)
	return &Resetter{
		o: o, log: o.Logger, sockets: sockets, paths: paths, changed: make(chan struct{}, 1),
		outages: map[string]*outage{}, slow: map[string]time.Time{}, silent: map[reset.Connection]silence{},
	}
}

// Close frees what the resetter has of the kernel, after Run has ended.
func (r *Resetter) Close() {
	if r.sockets != nil {
		r.sockets.Close()
	}
}

// Connections returns how many connections were reset.
func (r *Resetter) Connections() uint64 { return r.count.Load() }

// SetNodeStates tells which nodes are lost. It does not block.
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

// Run resets connections until ctx ends.
func (r *Resetter) Run(ctx context.Context) {
	if r.sockets == nil {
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
		if pause := r.resetSilent(); pause > 0 {
			next.Reset(pause)
		} else {
			next.Stop()
		}
	}
}

// setLost begins and ends outages.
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
			r.log.Info("a lost node has come back soon; if it is lost again, connections to it are left open for longer", "node", node, "for", slowLimit)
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
	}
	r.setState()
}

// setState tells fingerpost status to which nodes connections are left open.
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
			"connections to %s stay open for %v, since it was lost before and came back", strings.Join(open, ", "), slowLimit))
	}
	r.o.Health.Set(health.Reset, state)
}

// lostAddresses returns the addresses of the pods of lost nodes with the name of their node, and when to look for
// connections to them again; never if that is 0.
func (r *Resetter) lostAddresses(now time.Time) (nodes map[netip.Addr]string, next time.Duration) {
	nodes = map[netip.Addr]string{}
	for node, o := range r.outages {
		if now.Before(o.openUntil) {
			next = resetInterval
			continue
		}
		if !o.openUntil.IsZero() {
			o.openUntil = time.Time{}
			r.setState()
		}
		switch {
		case now.Sub(o.began) < firstPeriod:
			next = resetInterval
		case next == 0:
			next = laterInterval
		}
		for addr := range addresses(r.o.Store.OnNode(node), true) {
			nodes[addr] = node
		}
	}
	return nodes, next
}

// resetSilent resets the connections to lost nodes that have received nothing for silentFor. It returns when that has
// to be done again; never if that is 0.
func (r *Resetter) resetSilent() (next time.Duration) {
	now := time.Now()
	nodes, next := r.lostAddresses(now)
	if len(nodes) == 0 {
		clear(r.silent)
		return next
	}
	own := addresses(r.o.Store.OnNode(r.o.Node), false)
	sockets, err := r.sockets.Find(func(c *reset.Connection) bool { return nodes[c.Peer.Addr()] != "" && own[c.Pod.Addr()] }, r.observed())
	if err != nil && !r.failed {
		r.log.Warn("connections to lost nodes are not found; trying again", "error", err)
	}
	r.failed = err != nil
	silent, closed := map[reset.Connection]silence{}, map[string]int{}
	for _, s := range sockets {
		before, known := r.silent[s.Connection]
		if !known || before.segments != s.Segments {
			before = silence{segments: s.Segments, since: now}
		}
		if now.Sub(before.since) < silentFor {
			silent[s.Connection], next = before, silentFor
			continue
		}
		if r.reset(s, &before) {
			closed[nodes[s.Peer.Addr()]]++
		} else {
			silent[s.Connection] = before
		}
	}
	r.silent = silent
	for node, n := range closed {
		if o := r.outages[node]; o.resetAt.IsZero() {
			o.resetAt = now
		}
		r.count.Add(uint64(n))
		r.log.Info("connections to a lost node are reset", "node", node, "connections", n)
	}
	return max(next, maxShare*time.Since(now))
}

// reset reports whether the connection is closed.
func (r *Resetter) reset(s reset.Socket, of *silence) bool {
	closed, err := r.sockets.Reset(s)
	if err != nil && !of.failed {
		of.failed = true
		r.log.Warn("an error while a connection to a lost node was reset", "pod", s.Pod, "to", s.Peer, "error", err)
	}
	return closed
}

// observed returns the connections of which part observe knows. The host tracks no connections that a network plugin
// leads past its firewall, as Cilium does with eBPF host routing.
func (r *Resetter) observed() []reset.Connection {
	open, err := r.paths.Observer().Open()
	if err != nil {
		return nil // the observer has just ended
	}
	connections := make([]reset.Connection, len(open))
	for i, c := range open {
		connections[i] = reset.Connection{Pod: c.Local, Remote: c.Remote, Peer: c.Remote}
	}
	return connections
}

// addresses returns the addresses of the pods that run. Those with the host's network have the node's address.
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

package liveness

import (
	"context"
	"log/slog"
	"maps"
	"net/netip"
	"strings"
	"sync"
	"time"

	"github.com/fingerpost/fingerpost/agent/peer"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

// MinNodes is the minimum number of nodes with an agent for detection to work, since two observers must agree.
const MinNodes = 3

const (
	tickInterval = 50 * time.Millisecond
	// cleanInterval is how often deferred reports are retried.
	cleanInterval = time.Second
	// maxNamed is the maximum number of lost nodes that State lists by name.
	maxNamed = 5
)

// Options configures a [Monitor].
type Options struct {
	Node      string          // this agent's node
	Identity  *peer.Identity  // signs the reports of this agent
	Transport *peer.Transport // connects to peers; New registers the Observe handler on it
	Exchange  *peer.Exchange  // records request and rejection metrics
	// APIServerAnswers, if set, is called when any agent reaches the API server again after an outage. The time is from
	// the clock of the first such agent. It must not block.
	APIServerAnswers func(at time.Time)
	Logger           *slog.Logger // optional
}

// Monitor detects unreachable nodes by driving a [View]. Its methods are safe for concurrent use, and only Run blocks.
//
//	Observe streams ──beats──▶ View ──which nodes to check──▶ checkNode ──▶ View
//	       ▲  └──reports of others──▶ │ │
//	       └──new reports, once each──┘ └──▶ Changed, Status
type Monitor struct {
	// Read-only; see Options.
	node             string
	identity         *peer.Identity
	transport        *peer.Transport
	apiServerAnswers func(at time.Time)
	exchange         *peer.Exchange
	log              *slog.Logger
	kubeletPort      uint16

	changed chan struct{}    // capacity 1; signals a change in Status
	wake    chan struct{}    // capacity 1; wakes Run
	checked chan checkResult // delivers probe results to Run

	// mu guards the fields below.
	mu        sync.Mutex
	view      *View
	members   map[string]peer.Member    // by node
	reporting bool                      // other agents can reach this one
	reports   map[string]*heldReport    // by observer: the signed form of the view's reports, for forwarding
	deferred  map[string]deferredReport // by observer
	streams   map[*stream]struct{}
	avoided   map[string]time.Time // by node: when the ban on a misbehaving agent ends
	quiet     map[string]bool      // by node: the host is reachable, but its agent sends no heartbeats
	announced announcement
	changes   int // View.Changes at the last signal on changed
}

// New returns a monitor with no members.
func New(o Options) *Monitor {
	m := &Monitor{
		node: o.Node, identity: o.Identity, transport: o.Transport, apiServerAnswers: o.APIServerAnswers, exchange: o.Exchange, log: o.Logger,
		kubeletPort: kubeletPort,
		changed:     make(chan struct{}, 1), wake: make(chan struct{}, 1), checked: make(chan checkResult),
		view: NewView(o.Node), members: map[string]peer.Member{}, reports: map[string]*heldReport{}, deferred: map[string]deferredReport{},
		streams: map[*stream]struct{}{}, avoided: map[string]time.Time{}, quiet: map[string]bool{},
	}
	if m.apiServerAnswers == nil {
		m.apiServerAnswers = func(time.Time) {}
	}
	if m.log == nil {
		m.log = slog.New(slog.DiscardHandler)
	}
	m.transport.HandleObserve(m.serve)
	return m
}

// Changed returns a channel that is ready after Status has changed.
func (m *Monitor) Changed() <-chan struct{} { return m.changed }

// Status returns this agent's view of all nodes.
func (m *Monitor) Status() Status {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.view.Status(time.Now())
}

// State returns the health of the nodes component, as shown by fingerpost status.
func (m *Monitor) State() health.State {
	s := m.Status()
	var lost []string
	for _, n := range s.Nodes {
		if n.State == Lost {
			lost = append(lost, n.Node)
		}
	}
	state := health.OK
	if len(lost) > 0 {
		state = health.On(health.NodesLost, "unreachable: "+strings.Join(lost[:min(len(lost), maxNamed)], ", "))
	}
	if more := len(lost) - maxNamed; more > 0 {
		state.Message += " and " + format.Plural(more, "other node")
	}
	if s.Isolated {
		state = state.With("this agent cannot reach many nodes and is probably partitioned; " +
			"it will not mark more nodes as unreachable")
		state.Reason = health.Degraded
	}
	return state
}

// SetMembers replaces the cluster's agents. The transport must already know them.
func (m *Monitor) SetMembers(members []peer.Member) {
	byNode, nodes := make(map[string]peer.Member, len(members)), make([]string, 0, len(members))
	for _, member := range members {
		byNode[member.Node] = member
		nodes = append(nodes, member.Node)
	}
	m.mu.Lock()
	isSame := maps.EqualFunc(m.members, byNode, func(_, _ peer.Member) bool { return true })
	if m.members = byNode; !isSame {
		m.view.SetNodes(time.Now(), nodes)
	}
	held := maps.Clone(m.reports)
	m.mu.Unlock()

	for observer, r := range held {
		if observer == m.node || m.isKeyOf(observer, r.signed) {
			continue
		}
		m.mu.Lock()
		if m.reports[observer] == r {
			delete(m.reports, observer)
			m.view.Forget(observer)
		}
		m.mu.Unlock()
	}
	notify.Wake(m.wake)
}

// StartReporting lets this agent publish reports. Call it once peers can reach this agent; until then, the node's
// previous agent may still be reporting.
func (m *Monitor) StartReporting() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.reporting = true
}

// AnnounceAPIServer tells peers that this agent has reached the API server again after an outage. It does nothing on a
// nil Monitor.
func (m *Monitor) AnnounceAPIServer(at time.Time) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if ms := at.UnixMilli(); m.announced.receive(time.Now(), ms) {
		m.passAnnouncementLocked(ms, "")
	}
}

// Run observes other nodes until ctx is done, and returns once all its goroutines have exited. Call it once.
func (m *Monitor) Run(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	observed := map[string]*observer{} // by node
	ticker := time.NewTicker(tickInterval)
	defer ticker.Stop()
	cleaned := time.Now()
	for {
		if now := time.Now(); now.Sub(cleaned) >= cleanInterval {
			cleaned = now
			m.clean(now)
		}
		var result checkResult
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		case <-m.wake:
		case result = <-m.checked:
		}
		members, checks, isQuiet, isStuck := m.tick(result)
		if isQuiet {
			m.log.Debug("agent sends no heartbeats, but its node is reachable", "node", result.node)
		}
		if isStuck {
			m.transport.Reconnect(result.node)
		}
		for node, o := range observed {
			if member, ok := members[node]; !ok || !o.isFor(member) || isStuck && node == result.node {
				o.cancel()
				delete(observed, node)
			}
		}
		for node, member := range members {
			if observed[node] == nil {
				ctx, cancel := context.WithCancel(ctx)
				observed[node] = &observer{member, cancel}
				running.Go(func() { m.observe(ctx, member) })
			}
		}
		for _, node := range checks {
			agent := members[node].Address
			if !agent.IsValid() {
				continue // the node is no longer observed
			}
			running.Go(func() {
				r := checkNode(ctx, node, agent, netip.AddrPortFrom(agent.Addr(), m.kubeletPort))
				select {
				case m.checked <- r:
				case <-ctx.Done():
				}
			})
		}
	}
}

// tick processes everything received since the last tick, plus an optional probe result. It returns the agents of the
// observed nodes, and the nodes to probe. isQuiet is set if the probed node is reachable although its heartbeats have
// just stopped. isStuck is set if its agent responds to new connections but not on the existing one.
func (m *Monitor) tick(result checkResult) (members map[string]peer.Member, checks []string, isQuiet, isStuck bool) {
	now := time.Now()
	m.mu.Lock()
	defer m.mu.Unlock()
	checks = m.view.Tick(now) // must come first, to account for any stall of this process
	switch {
	case result.node == "":
	case result.answers:
		m.view.Heard(now, result.node)
		isQuiet = !m.quiet[result.node]
		m.quiet[result.node] = true
	case result.uncertain:
		m.view.CheckUndecided(result.node)
	default:
		m.view.CheckFailed(now, result.node)
	}
	if result.agentAnswers {
		for s := range m.streams {
			isStuck = isStuck || s.isClient && s.node == result.node && now.Sub(s.received) >= stuckTime
		}
	}
	if m.reporting {
		m.reportLocked(now)
	}
	members = map[string]peer.Member{}
	for _, node := range m.view.Observed() {
		members[node] = m.members[node]
	}
	if changes := m.view.Changes(); changes != m.changes {
		m.changes = changes
		notify.Wake(m.changed)
	}
	return members, checks, isQuiet, isStuck
}

const (
	// announcementAge is the maximum age of an announcement on arrival.
	announcementAge = 30 * time.Second
	// clockDifference is the tolerated clock skew between nodes. An announcement from further in the future is ignored,
	// because it would make later announcements look old.
	clockDifference = 5 * time.Second
)

// announcement is the latest time at which any agent reached the API server after an outage. Agents gossip it,
// forwarding a time only if it is newer than all previous ones, so propagation terminates. The zero value is ready to
// use. It is not safe for concurrent use.
type announcement struct {
	latest int64 // Unix time in milliseconds
}

// receive handles the api_server_answers_ms field of an ObserveMessage. It reports whether the time is new and must be
// forwarded.
func (a *announcement) receive(now time.Time, ms int64) bool {
	at := time.UnixMilli(ms)
	if ms <= a.latest || now.Sub(at) > announcementAge || at.Sub(now) > clockDifference {
		return false
	}
	a.latest = ms
	return true
}

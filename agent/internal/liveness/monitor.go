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
	"github.com/fingerpost/fingerpost/internal/format"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/notify"
)

// MinNodes is how many nodes must have an agent so that one of them can be lost: two observers
// have to agree.
const MinNodes = 3

const (
	tickInterval = 50 * time.Millisecond
	// cleanInterval is how often reports that came too early are tried again.
	cleanInterval = time.Second
	// maxNamed is how many lost nodes State names.
	maxNamed = 5
)

// Options configures a [Monitor].
type Options struct {
	Node      string          // of this agent
	Identity  *peer.Identity  // signs the reports of this agent
	Transport *peer.Transport // to the agents of other nodes; New adds to what it serves
	Exchange  *peer.Exchange  // counts requests, and what changes nothing
	// APIServerAnswers is called when an agent has reached the API server again after an outage,
	// with the time by the clock of the first agent that did. It must not block. nil: nothing is
	// called.
	APIServerAnswers func(at time.Time)
	Logger           *slog.Logger // nil: none
}

// Monitor finds out which nodes answer: it runs a [View]. Its methods are safe for concurrent
// use, and none but Run blocks.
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

	changed chan struct{}    // capacity 1: Status has changed
	wake    chan struct{}    // capacity 1: Run has something to do
	checked chan checkResult // to Run

	// mu guards the fields below.
	mu        sync.Mutex
	view      *View
	members   map[string]peer.Member    // by node
	reporting bool                      // other agents can reach this one
	reports   map[string]*heldReport    // by observer: what other agents get of what the view has
	deferred  map[string]deferredReport // by observer
	streams   map[*stream]struct{}
	avoided   map[string]time.Time // by node: until when, since its agent misbehaves
	quiet     map[string]bool      // by node: it answers, and its agent gives no sign of life
	announced announcement
	changes   int // View.Changes when Changed was sent to last
}

// New returns a monitor that knows no nodes.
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

// Changed can be received from after Status has changed.
func (m *Monitor) Changed() <-chan struct{} { return m.changed }

// Status returns what this agent knows of all nodes.
func (m *Monitor) Status() Status {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.view.Status(time.Now())
}

// State returns the state of part nodes, as fingerpost status shows it.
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
		state = health.On(health.NodesLost, "lost: "+strings.Join(lost[:min(len(lost), maxNamed)], ", "))
	}
	if more := len(lost) - maxNamed; more > 0 {
		state.Message += " and " + format.Plural(more, "other node")
	}
	if s.Distrusts {
		state = state.With("this agent misses so many nodes that it is more likely cut off itself, and holds no further node for lost")
		state.Reason = health.Degraded
	}
	return state
}

// SetMembers replaces the agents of the cluster. The transport must know them already.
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

// StartReporting lets this agent report which nodes are silent. It is called once other agents can
// reach this one: until then another agent of the node may still report.
func (m *Monitor) StartReporting() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.reporting = true
}

// AnnounceAPIServer tells the agents of other nodes that this agent has reached the API server
// again after an outage. On a nil Monitor it does nothing.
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

// Run observes other nodes until ctx ends, and returns when all that it has started has ended. It
// is called once.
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
			m.log.Debug("an agent gives no sign of life, and its node answers new connections", "node", result.node)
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
				continue // it is not observed any more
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

// tick draws the conclusions of what came since the last tick, and of the result of a check, whose
// node may be empty. It returns the agents of the nodes that this agent observes, and which of them
// have to be checked. isQuiet is set if the checked node answers though its agent has become silent.
// isStuck is set if that agent answers as well, but not on the connection that is open to it.
func (m *Monitor) tick(result checkResult) (members map[string]peer.Member, checks []string, isQuiet, isStuck bool) {
	now := time.Now()
	m.mu.Lock()
	defer m.mu.Unlock()
	checks = m.view.Tick(now) // first, since this process may not have run for a while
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

package podrelay

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// reviewInterval is how often timeouts are checked, and the election is rerun if the agents changed.
	reviewInterval = 500 * time.Millisecond
	// staleAfter is how long relays can be missing before the pods count as stale.
	staleAfter = 3 * heartbeatInterval

	// An agent without relays falls back to watching all pods after minFallbackDelay, plus one to three times
	// fallbackDelayPerAgent per agent. In a large cluster, relays take longer to list, and the agents' own lists must
	// be staggered.
	minFallbackDelay, fallbackDelayPerAgent = 10 * time.Second, 20 * time.Millisecond
)

// Role describes how an agent receives the pods on other nodes.
type Role string

// Agent roles.
const (
	RoleAll      Role = "all"      // every agent watches all pods
	RoleRelay    Role = "relay"    // this agent watches all pods and relays them
	RoleLean     Role = "lean"     // this agent follows relays
	RoleFallback Role = "fallback" // this agent watches all pods because it cannot reach two relays
)

// Advice is the suggested fix for RoleFallback.
const Advice = "check that its node can reach other nodes on port 9642 (--peer-address)"

// Source provides the API server watches and the store. Its methods are called from a single goroutine.
type Source interface {
	// IsConnected reports whether the watches behind [Watch.SetDirect] are up to date.
	IsConnected() bool
	// StartWatchOfAll starts the cluster-wide pod watch unless it is running. That watch calls [Watch.Detach] before it
	// writes to the store.
	StartWatchOfAll()
	// StopWatchOfAll stops that watch, and returns once it can no longer write.
	StopWatchOfAll()
	// Replace replaces all pods in the store. Apply applies incremental changes.
	Replace([]*podrecord.Pod)
	Apply(Changes)
}

// Options configures a [Watch]. All fields except MinAgents are required.
type Options struct {
	Node    string         // this agent's node
	Pod     nodecache.Name // this agent's pod
	Release string         // this binary's release
	// MinAgents is the number of agents at which the relayed pod watch is enabled. It is disabled again below 90% of
	// that number.
	MinAgents int
	Source    Source
	Dial      Dial
	Logger    *slog.Logger
}

// State is the state of a [Watch].
type State struct {
	Role   Role
	Relays []string // the nodes of the voters, sorted
	// IsAttached is set while the store gets its pods from the Watch.
	IsAttached bool
	// Error explains why the relayed pods are stale, and Since is when they were last up to date. Both are zero if the
	// pods are current or the role needs no relays.
	Error string
	Since time.Time
}

// Watch chooses the agent's role, and fills the store while the agent follows relays. The store switches to a new
// writer once that writer has a complete list, which may be a few milliseconds older than the store. The methods are
// safe for concurrent use.
type Watch struct {
	o       Options
	calls   chan func() // run by Run
	state   atomic.Pointer[State]
	streams sync.WaitGroup
	jitter  float64 // from 1 to 3

	// Run owns the fields below.
	direct        map[nodecache.Name]*podrecord.Pod // the pods that come from the API server
	election      election
	needsElection bool
	needsReview   bool
	role          Role // empty before the first election
	isAttached    bool
	relays        map[string]*relay // by node
	voters        [voterCount]*relay
	majority      majority
	lastCurrent   time.Time // when the majority was last current, or not needed
	lastOutage    time.Time // when the source was last disconnected
	lastFailure   relayFailure
	lastAudit     time.Time
	lostVotes     map[lostVote]bool // from the last audit
}

type relayFailure struct{ node, reason string }

// NewWatch returns a watch in the role RoleLean, without pods.
func NewWatch(o Options) *Watch {
	w := &Watch{
		o: o, calls: make(chan func()), jitter: 1 + 2*rand.Float64(), needsElection: true,
		direct: map[nodecache.Name]*podrecord.Pod{}, relays: map[string]*relay{},
	}
	w.state.Store(&State{Role: RoleLean})
	return w
}

// State returns the state.
func (w *Watch) State() State { return *w.state.Load() }

// Run runs the watch until ctx is done. The caller closes listed once it has passed all initial pods to SetDirect.
func (w *Watch) Run(ctx context.Context, listed <-chan struct{}) {
	defer w.streams.Wait()
	tick := time.NewTicker(reviewInterval)
	defer tick.Stop()
	for {
		select {
		case f := <-w.calls:
			f()
		case <-listed:
			listed, w.needsReview, w.lastCurrent = nil, true, time.Now()
		case <-tick.C:
			w.needsReview = true
		case <-ctx.Done():
			return
		}
		if at := w.currentAt(); at.After(w.lastCurrent) {
			w.lastCurrent = at
		}
		if listed == nil && w.needsReview {
			w.needsReview = false
			w.review(ctx, time.Now())
		}
	}
}

// call runs f on Run's goroutine. It returns false if ctx is done before f starts.
func (w *Watch) call(ctx context.Context, f func()) bool {
	done := make(chan struct{})
	select {
	case w.calls <- func() { f(); close(done) }:
		<-done
		return true
	case <-ctx.Done():
		return false
	}
}

// SetDirect sets a pod on this node or in the agents' namespace, as received from the API server. A nil pod means a
// deletion. Relays have no vote on these pods. SetDirect blocks until Run has handled the pod or ctx is done.
func (w *Watch) SetDirect(ctx context.Context, name nodecache.Name, pod *podrecord.Pod) {
	w.call(ctx, func() {
		if w.direct[name] = pod; pod == nil {
			delete(w.direct, name)
		}
		w.needsElection = w.needsElection || name.Namespace == w.o.Pod.Namespace
		w.publish(name)
	})
}

// Detach stops the Watch from writing to the store. It returns false if ctx is done first.
func (w *Watch) Detach(ctx context.Context) bool {
	return w.call(ctx, func() { w.isAttached, w.needsReview = false, true })
}

// pod returns the named pod, or nil.
func (w *Watch) pod(name nodecache.Name) *podrecord.Pod {
	if p := w.direct[name]; p != nil {
		return p
	}
	if p := w.majority.ballots[name].decided; p != nil && p.Node != w.o.Node && p.Namespace != w.o.Pod.Namespace {
		return p
	}
	return nil
}

// publish writes the named pods to the store.
func (w *Watch) publish(names ...nodecache.Name) {
	if !w.isAttached || len(names) == 0 {
		return
	}
	var c Changes
	for _, name := range names {
		c.add(name, w.pod(name))
	}
	w.o.Source.Apply(c)
}

// attach replaces the pods of the store.
func (w *Watch) attach() {
	pods := slices.Collect(maps.Values(w.direct))
	for name := range w.majority.ballots {
		if p := w.pod(name); p != nil && w.direct[name] == nil {
			pods = append(pods, p)
		}
	}
	w.isAttached = true
	w.updateState(time.Now()) // clear the error before the source reports that it is synced
	w.o.Source.Replace(pods)
}

// review chooses the role, and starts and stops what the role needs.
func (w *Watch) review(ctx context.Context, now time.Time) {
	if self := w.direct[w.o.Pod]; w.needsElection && (self != nil || w.role == "") {
		w.election, w.needsElection = elect(self, maps.Values(w.direct)), false
	}
	isConnected := w.o.Source.IsConnected()
	if !isConnected {
		w.lastOutage = now
	}
	isCurrent := isConnected && now.Sub(w.currentAt()) < staleAfter
	w.setRole(w.chooseRole(now, isCurrent))
	switch {
	case w.role != RoleLean:
		w.o.Source.StartWatchOfAll()
	case isCurrent:
		w.o.Source.StopWatchOfAll()
		if !w.isAttached {
			w.attach()
		}
	}
	if w.isAttached || w.role == RoleLean || w.role == RoleFallback {
		w.closeBadVoters(now)
		w.openNextStream(ctx, time.Now())
	} else {
		w.closeStreams()
		w.lastCurrent = now
	}
	w.updateState(now)
}

func (w *Watch) chooseRole(now time.Time, isCurrent bool) Role {
	minAgents := w.o.MinAgents
	if w.role != "" && w.role != RoleAll {
		minAgents -= minAgents / 10
	}
	// During an API server outage, no relay is current and listing would not help.
	waited := min(now.Sub(w.lastCurrent), now.Sub(w.lastOutage))
	delay := minFallbackDelay + time.Duration(w.jitter*float64(w.election.agents))*fallbackDelayPerAgent
	switch {
	case w.election.agents < minAgents:
		return RoleAll
	case w.election.isRelay:
		return RoleRelay
	case !isCurrent && (w.role == RoleFallback || waited > delay):
		return RoleFallback
	}
	return RoleLean
}

func (w *Watch) setRole(role Role) {
	switch role {
	case w.role:
	case RoleFallback:
		w.o.Logger.Warn("agent is watching all pods directly until two relays are available; "+Advice,
			"reason", w.whyNotCurrent())
	default:
		w.o.Logger.Info("pod watch role changed", "role", role, "agents", w.election.agents)
	}
	w.role = role
}

func (w *Watch) voterNodes() (nodes []string) {
	for _, r := range w.voters {
		if r != nil {
			nodes = append(nodes, r.node)
		}
	}
	slices.Sort(nodes)
	return nodes
}

// whyNotCurrent returns a single-line explanation of why the majority is not current.
func (w *Watch) whyNotCurrent() string {
	nodes := w.voterNodes()
	why := fmt.Sprintf("%d of the 2 required relays have synced", len(nodes))
	if w.majority.isCurrent() {
		why = "fewer than two of the relays on " + strings.Join(nodes, ", ") + " are up to date"
	} else if len(nodes) > 1 {
		why = fmt.Sprintf("the relays on %s and %s disagree, and no third relay has synced", nodes[0], nodes[1])
	}
	if f := w.lastFailure; f.node != "" {
		why += fmt.Sprintf("; last relay failure on %s: %.300q", f.node, f.reason)
	}
	return why
}

func (w *Watch) updateState(now time.Time) {
	s := &State{Role: w.role, Relays: w.voterNodes(), IsAttached: w.isAttached}
	if now.Sub(w.lastCurrent) > staleAfter {
		s.Error, s.Since = w.whyNotCurrent(), w.lastCurrent
	}
	w.state.Store(s)
}

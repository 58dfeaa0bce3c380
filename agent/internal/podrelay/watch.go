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

	"github.com/fingerpost/fingerpost/agent/internal/podrecord"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// reviewInterval is how often timeouts are checked, and changes of agents lead to an election.
	reviewInterval = 500 * time.Millisecond
	// staleAfter is how long relays can be missing before the pods count as stale.
	staleAfter = 3 * heartbeatInterval

	// An agent without relays watches all pods after minFallbackDelay, and one to three times
	// fallbackDelayPerAgent for each agent. In a large cluster relays need longer for their own lists,
	// and the lists of all agents must be spread.
	minFallbackDelay, fallbackDelayPerAgent = 10 * time.Second, 20 * time.Millisecond
)

// Role says how an agent gets the pods of other nodes.
type Role string

// The roles.
const (
	RoleAll      Role = "all"      // every agent watches all pods
	RoleRelay    Role = "relay"    // this agent watches all pods for others
	RoleLean     Role = "lean"     // this agent follows relays
	RoleFallback Role = "fallback" // this agent watches all pods, since it reaches no two relays
)

// Advice says what to do about RoleFallback.
const Advice = "check that its node reaches other nodes at port 9642 (--peer-address)"

// Source has the watches of the API server and the store. One goroutine calls its methods.
type Source interface {
	// IsConnected reports whether the watches behind [Watch.SetDirect] are up to date.
	IsConnected() bool
	// StartWatchOfAll starts the watch of all pods, if it does not run. The watch calls
	// [Watch.Detach] before it writes into the store.
	StartWatchOfAll()
	// StopWatchOfAll returns when that watch writes no more.
	StopWatchOfAll()
	// Replace replaces all pods of the store, and Apply changes some.
	Replace([]*podrecord.Pod)
	Apply(Changes)
}

// Options configures a [Watch]. All fields but MinAgents are required.
type Options struct {
	Node    string         // of this agent
	Pod     nodecache.Name // of this agent
	Release string         // of this program
	// MinAgents is the number of agents at which the lean watch begins. It ends below nine tenths of that.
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
	// Error says why the pods of relays are not up to date, and Since when they last were. Both are
	// zero if they are, or if the role needs no relays.
	Error string
	Since time.Time
}

// Watch chooses the role of the agent, and fills the store of a lean agent. One writer hands the
// store over to the next when the next has a complete list. That list can be some milliseconds
// older than the store. The methods are safe for concurrent use.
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
	lastOutage    time.Time // when the source was last not connected
	lastFailure   relayFailure
	lastAudit     time.Time
	lostVotes     map[lostVote]bool // of the last audit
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

// Run runs until ctx ends. listed is closed when SetDirect was called for all pods.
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

// call runs f in the goroutine of Run. It returns false if ctx ends before f begins.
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

// SetDirect sets a pod of this node or of the agents' namespace, as the API server has it. A nil
// pod is deleted. Relays have no vote on these pods. SetDirect waits for Run until ctx ends.
func (w *Watch) SetDirect(ctx context.Context, name nodecache.Name, pod *podrecord.Pod) {
	w.call(ctx, func() {
		if w.direct[name] = pod; pod == nil {
			delete(w.direct, name)
		}
		w.needsElection = w.needsElection || name.Namespace == w.o.Pod.Namespace
		w.publish(name)
	})
}

// Detach returns true when the Watch writes no more into the store, and false if ctx ends before.
func (w *Watch) Detach(ctx context.Context) bool {
	return w.call(ctx, func() { w.isAttached, w.needsReview = false, true })
}

// pod returns the pod of the name, or nil.
func (w *Watch) pod(name nodecache.Name) *podrecord.Pod {
	if p := w.direct[name]; p != nil {
		return p
	}
	if p := w.majority.ballots[name].decided; p != nil && p.Node != w.o.Node && p.Namespace != w.o.Pod.Namespace {
		return p
	}
	return nil
}

// publish writes the pods of the names into the store.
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
	w.updateState(time.Now()) // a source that is synced has no error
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
	// During an outage of the API server no relay is current, and a list would not help.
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
		w.o.Logger.Warn("this agent watches all pods itself until it has two relays; "+Advice, "reason", w.whyNotCurrent())
	default:
		w.o.Logger.Info("watch of pods", "role", role, "agents", w.election.agents)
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

// whyNotCurrent says in one line why the majority is not current.
func (w *Watch) whyNotCurrent() string {
	nodes := w.voterNodes()
	why := fmt.Sprintf("%d of the 2 relays that are needed have sent their pods", len(nodes))
	if w.majority.isCurrent() {
		why = "no two of the relays on " + strings.Join(nodes, ", ") + " say that they are up to date"
	} else if len(nodes) > 1 {
		why = fmt.Sprintf("the relays on %s and %s differ, and no third one has sent its pods", nodes[0], nodes[1])
	}
	if f := w.lastFailure; f.node != "" {
		why += fmt.Sprintf("; the last one to fail was on %s: %.300q", f.node, f.reason)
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

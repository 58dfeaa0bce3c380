package liveness

import (
	"maps"
	"slices"
	"time"
)

// Failure detection timing. A node is lost about 1.4 s after its last heartbeat: silenceLimit + CheckTimeout +
// suspicionTime, plus the propagation of reports. Use make sim-nodes to evaluate other values.
const (
	// BeatInterval is how often an agent sends a heartbeat to each of its observers.
	BeatInterval = 200 * time.Millisecond
	// silenceLimit is how long an observer waits for a heartbeat before probing the node. A heartbeat whose packet is
	// lost twice arrives 800 ms after the previous one.
	silenceLimit = 800 * time.Millisecond
	// CheckTimeout is the timeout of that probe.
	CheckTimeout = 300 * time.Millisecond
	// checkInterval is how often a silent node is probed again.
	checkInterval = time.Second
	// suspicionTime is how long two observers must have reported a node as silent. The delay gives a partitioned agent
	// time to notice that more than one node is silent.
	suspicionTime = 300 * time.Millisecond
	// maxSuspicionTime is the limit to which suspicionTime extends while more nodes keep going silent.
	maxSuspicionTime = time.Second
	// isolationTime is how long an agent continues to consider itself isolated.
	isolationTime = 5 * time.Second
	// busyInterval is how often reports are evaluated while too many nodes are silent. Thousands of reports can arrive
	// per second then.
	busyInterval = 500 * time.Millisecond
	// stallLimit is the gap between ticks above which this agent is considered to have stalled.
	stallLimit = 400 * time.Millisecond

	// renewTime is how often an observer renews a report of silent nodes, and forgetTime is when peers expire it. An
	// empty report is kept twice as long, so that it outlives the reports that it replaces.
	renewTime  = 2 * time.Minute
	forgetTime = 5 * time.Minute
	// correctInterval is how often this agent may override a report that peers hold for its node, which has two agents
	// during a replacement. It also limits how often an isolated agent reports.
	correctInterval = time.Second
	// maxSilent is the maximum number of silent nodes in a report.
	maxSilent = maxObserved
)

// Report lists the nodes that one observer finds silent. A later report from the same observer replaces it. It is
// immutable.
type Report struct {
	Observer string
	// Time is from the observer's clock, as Unix time in milliseconds.
	Time   int64
	Silent []string // sorted
}

// State is a node's reachability according to the agents.
type State string

// Node states.
const (
	Unknown State = "unknown" // the node has no agent
	Answers State = "answers"
	Silent  State = "silent" // some observers report missing heartbeats
	Lost    State = "lost"   // the observers agree that the node is unreachable
)

// View decides which nodes are lost. It has no goroutines and no clock; methods take the time as an argument. It is not
// safe for concurrent use.
//
// Its decisions depend only on the set of reports, not on their order, so all agents reach the same result.
type View struct {
	node     string // this agent's node
	rings    *rings
	observed map[string]*observation // by observed node
	reports  []*receivedReport       // by the observer's number; nil if it has sent no report
	own      Report
	signed   time.Time // when own was created

	latest        time.Time // time of the last SetNodes or Tick
	lastTick      time.Time
	lastForgotten time.Time // when old reports were last expired
	stale         bool      // evaluate has to run
	next          time.Time // when evaluate must run even without new reports, or zero
	notBefore     time.Time // earliest time for the next evaluate
	evaluation    int       // counts the runs of evaluate
	isolatedUntil time.Time
	grown         time.Time // when a new silent node was last found
	wasIsolated   bool      // at the last tick
	changes       int

	suspicions []suspicion          // by the node's number
	states     map[string]nodeState // only nodes that have been silent at some point
}

// observation is this agent's firsthand knowledge of a node that it observes.
type observation struct {
	heard    time.Time // time of the last heartbeat
	checked  time.Time // when the last check began
	checking bool
	silent   bool
	// decided is set once this agent has heard from the node or a probe has failed.
	decided bool
}

type receivedReport struct {
	Report
	silent   []int32 // the nodes of Report.Silent that are known
	received time.Time
}

type nodeState struct {
	state State
	since time.Time
	// suspected is when two observers first reported the node as silent, or zero if fewer do.
	suspected time.Time
	// evaluation is the number of the last evaluation that found the node silent.
	evaluation int
}

// NewView returns an empty view for the agent on the given node.
func NewView(node string) *View {
	return &View{
		node: node, rings: newRings(nil), observed: map[string]*observation{}, own: Report{Observer: node},
		states: map[string]nodeState{},
	}
}

// SetNodes sets the nodes that have an agent.
func (v *View) SetNodes(now time.Time, nodes []string) {
	if r := newRings(nodes); !slices.Equal(r.nodes, v.rings.nodes) {
		v.setRings(now, r)
	}
}

func (v *View) setRings(now time.Time, r *rings) {
	before := v.reports
	v.rings, v.latest = r, now
	v.changes++
	v.reports, v.suspicions = make([]*receivedReport, len(r.nodes)), make([]suspicion, len(r.nodes))
	for _, report := range before {
		if report == nil {
			continue
		}
		if o, ok := r.number[report.Observer]; ok {
			v.reports[o] = &receivedReport{report.Report, v.numbers(report.Silent), report.received}
		}
	}
	maps.DeleteFunc(v.states, func(node string, _ nodeState) bool { _, ok := r.number[node]; return !ok })
	v.evaluate(now)
}

func (v *View) numbers(nodes []string) []int32 {
	if len(nodes) == 0 {
		return nil
	}
	numbers := make([]int32, 0, len(nodes))
	for _, node := range nodes {
		if n, ok := v.rings.number[node]; ok {
			numbers = append(numbers, n)
		}
	}
	return numbers
}

// Observed returns the nodes that this agent observes, sorted. The set changes with membership, and when another
// observer goes silent.
func (v *View) Observed() []string { return slices.Sorted(maps.Keys(v.observed)) }

// Heard records that a node is alive: its agent sent a message, or its host responded to a probe.
func (v *View) Heard(now time.Time, node string) {
	if o := v.observed[node]; o != nil {
		o.heard, o.checking, o.silent, o.decided = now, false, false, true
	}
}

// CheckFailed records that a node did not respond to a probe.
func (v *View) CheckFailed(now time.Time, node string) {
	if o := v.observed[node]; o != nil && o.checking {
		o.checking, o.decided = false, true
		o.silent = o.silent || now.Sub(o.heard) >= silenceLimit
	}
}

// CheckUndecided records an inconclusive probe, for example because of a firewall or a local error. The node keeps its
// state and is probed again.
func (v *View) CheckUndecided(node string) {
	if o := v.observed[node]; o != nil {
		o.checking = false
	}
}

// Tick must be called about every 50 ms. It returns the nodes to probe. Report each result with [View.Heard],
// [View.CheckFailed] or [View.CheckUndecided].
func (v *View) Tick(now time.Time) (check []string) {
	if stalled := now.Sub(v.lastTick); stalled > stallLimit && !v.lastTick.IsZero() {
		for _, o := range v.observed {
			if o.heard = o.heard.Add(stalled); o.heard.After(now) {
				o.heard = now
			}
		}
	}
	v.lastTick, v.latest = now, now
	if now.Sub(v.lastForgotten) >= forgetTime/10 {
		v.forget(now)
	}
	if (v.stale || !v.next.IsZero() && !now.Before(v.next)) && !now.Before(v.notBefore) {
		v.evaluate(now)
	}
	for node, o := range v.observed {
		if now.Sub(o.heard) >= silenceLimit && !o.checking && now.Sub(o.checked) >= checkInterval {
			o.checking, o.checked = true, now
			check = append(check, node)
		}
	}
	slices.Sort(check)
	if isolated := v.Isolated(now); isolated != v.wasIsolated {
		v.wasIsolated = isolated
		v.changes++
	}
	return check
}

// hearsNone reports whether all observed nodes are silent, which suggests that the fault is local.
func (v *View) hearsNone() bool {
	for _, o := range v.observed {
		if !o.silent {
			return false
		}
	}
	return len(v.observed) > 0
}

// forget expires the reports that their observers have not renewed.
func (v *View) forget(now time.Time) {
	v.lastForgotten = now
	for o, r := range v.reports {
		switch {
		case r == nil || r.Observer == v.node:
		case now.Sub(r.received) >= 2*forgetTime || now.Sub(r.received) >= forgetTime && len(r.Silent) > 0:
			v.reports[o], v.stale = nil, true
		}
	}
}

// Own returns this agent's report. If changed is set, the report is new and must be sent to peers.
func (v *View) Own(now time.Time) (r Report, changed bool) {
	self, ok := v.rings.number[v.node]
	if !ok {
		return v.own, false
	}
	// The report that peers hold may come from a previous agent on this node, which may still be running.
	known := v.reports[self]
	if known == nil {
		known = &receivedReport{Report: Report{Observer: v.node}, received: now}
	}
	var silent []string
	if !v.hearsNone() {
		for node, o := range v.observed {
			if o.silent || !o.decided && slices.Contains(known.Silent, node) {
				silent = append(silent, node)
			}
		}
		slices.Sort(silent)
	}
	switch {
	case !slices.Equal(silent, known.Silent):
		// Nothing is urgent while this agent is isolated.
		if (slices.Equal(silent, v.own.Silent) || v.Isolated(now)) && now.Sub(v.signed) < correctInterval {
			return v.own, false
		}
	case len(silent) == 0 || now.Sub(known.received) < renewTime:
		v.own = known.Report
		return v.own, false
	}
	v.own, v.signed = Report{Observer: v.node, Time: max(now.UnixMilli(), v.own.Time+1, known.Time+1), Silent: silent}, now
	v.reports[self], v.stale = &receivedReport{v.own, v.numbers(silent), now}, true
	return v.own, true
}

// Receive accepts a peer's report, whose signature the caller has verified. It reports whether the report is new and
// must be forwarded. The next Tick evaluates it.
func (v *View) Receive(r Report) bool {
	o, ok := v.rings.number[r.Observer]
	if !ok || len(r.Silent) > maxSilent {
		return false
	}
	before := v.reports[o]
	if before != nil && r.Time <= before.Time {
		return false
	}
	v.reports[o] = &receivedReport{r, v.numbers(r.Silent), v.latest}
	v.stale = v.stale || before == nil && len(r.Silent) > 0 || before != nil && !slices.Equal(before.Silent, r.Silent)
	return true
}

// Forget removes an observer's report and its timestamp. It is used when the observer's key has changed, because the
// agent can no longer retract what it signed.
func (v *View) Forget(observer string) {
	if o, ok := v.rings.number[observer]; ok && v.reports[o] != nil {
		v.reports[o], v.stale = nil, true
	}
}

// Reports returns all current reports, for sending to a newly connected peer.
func (v *View) Reports() []Report {
	var all []Report
	for _, r := range v.reports {
		if r != nil {
			all = append(all, r.Report)
		}
	}
	return all
}

// Isolated reports whether this agent is probably partitioned. No more nodes are marked as lost in that state.
func (v *View) Isolated(now time.Time) bool { return now.Before(v.isolatedUntil) || v.hearsNone() }

// Changes returns a counter that increases when membership, a node's state, or Isolated (as of the last Tick) changes.
func (v *View) Changes() int { return v.changes }

// State returns the state of a node.
func (v *View) State(node string) State {
	if _, ok := v.rings.number[node]; !ok {
		return Unknown
	}
	if s, ok := v.states[node]; ok {
		return s.state
	}
	return Answers
}

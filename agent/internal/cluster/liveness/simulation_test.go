package liveness

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
)

// Parameters of the simulated network, in milliseconds and bytes.
const (
	simWay   = 1 // from one node to another
	simTick  = int64(tickInterval / time.Millisecond)
	simBeat  = int64(BeatInterval / time.Millisecond)
	simCheck = int64(CheckTimeout / time.Millisecond)
	// simPatience is how long an agent waits for a report from a node that it observes before it
	// sends the report there.
	simPatience = 50
	// simResend is when TCP repeats a lost packet, twice that when it repeats it again, and so
	// on; and simResendSYN when it repeats the first packet of a connection.
	simResend    = 200 + 2*simWay
	simResendSYN = 1000
	// simFrame is what a message costs besides its own bytes: headers of gRPC and HTTP/2, a
	// TLS record, TCP and IP. simAck is a packet that only confirms another.
	simFrame = 5 + 9 + 22 + 52
	simAck   = 52
)

// simulation runs the views of all agents in a cluster in simulated time. An agent sleeps while all its heartbeats
// arrive on time, since its ticks would have no effect.
type simulation struct {
	rings  *rings
	agents []*simAgent
	rand   *rand.Rand
	loss   float64 // packet loss rate
	now    int64
	events [8192][]simEvent // by the time at which they happen

	// What has happened since reset.
	since    int64
	found    int           // times an agent marked a dead node as lost
	foundSum time.Duration // total time from death to detection
	foundMax time.Duration
	alarms   int // times an agent marked a reachable node as lost
	hidden   int // likewise for live nodes that the agent could not reach
	wrong    int // likewise for nodes that most of their observers can reach
	sent     int64
	busiest  int64 // sent by all agents in one second
	reports  int   // that observers made
}

// simAgent is an agent and its node.
type simAgent struct {
	node      int32
	view      *View
	observing []*simLink // to the nodes that it observes
	observers []*simLink // from its observers
	awake     bool
	changes   int // the view's change counter at the last check
	sent      int64

	stopped, resumed int64 // the node is frozen between these times
	started          int64 // when the agent started
	disturbed        int64 // the last time that something happened to the node or its agent
	away             bool  // the agent is down, but its host is reachable
	late             int64 // extra latency of the node's responses
	side             int   // only nodes on the same side reach one another
}

// simLink is a heartbeat stream.
type simLink struct {
	open         int64 // when it started delivering heartbeats; simNever if it is broken
	from, until  int64 // messages in this interval are delayed by a lost packet
	heard        int64 // the last heartbeat delivered to the view
	observer, of *simAgent
	sent         [2]int64 // when a report was last sent to the observed node, and to the observer
}

const simNever = int64(1) << 60

type simEventKind uint8

const (
	simTicks simEventKind = iota
	simHears
	simReceives
	simPasses   // a report to a node that it observes
	simConnects // a probe succeeds, or a new stream opens
	simFails    // a probe fails
)

type simEvent struct {
	kind     simEventKind
	to, from int32
	began    int64
	report   *simReport
}

type simReport struct {
	Report
	size int64
}

func newSimulation(nodes int, loss float64) *simulation {
	s := &simulation{rand: rand.New(rand.NewPCG(1, uint64(nodes))), now: 1000, loss: loss}
	names := make([]string, nodes)
	for n := range names {
		names[n] = fmt.Sprintf("node-%05d.example", n)
	}
	s.rings = newRings(names)
	for n := range names {
		a := &simAgent{node: int32(n), stopped: simNever, resumed: simNever}
		s.agents = append(s.agents, a)
		s.start(a)
	}
	for _, a := range s.agents {
		s.connect(a)
		for _, l := range a.observing {
			l.open = 0
		}
	}
	return s
}

// start starts the agent of a node.
func (s *simulation) start(a *simAgent) {
	a.view, a.changes, a.away, a.started = NewView(s.rings.nodes[a.node]), 0, false, s.now
	a.view.setRings(s.time(s.now), s.rings)
}

func (s *simulation) time(ms int64) time.Time { return time.UnixMilli(1_800_000_000_000 + ms) }

func (s *simulation) at(t int64, e simEvent) {
	t = min(max(t, s.now+1), s.now+int64(len(s.events))-1)
	s.events[t%int64(len(s.events))] = append(s.events[t%int64(len(s.events))], e)
}

// reset resets the counters.
func (s *simulation) reset() {
	s.since, s.found, s.foundSum, s.foundMax = s.now, 0, 0, 0
	s.alarms, s.hidden, s.wrong, s.reports, s.sent, s.busiest = 0, 0, 0, 0, 0, 0
	for _, a := range s.agents {
		a.sent = 0
	}
}

// run advances simulated time.
func (s *simulation) run(d time.Duration) {
	// A beat whose packet is lost once comes before anything is done about it. Only those
	// that are lost twice matter.
	rate := s.loss * s.loss * float64(len(s.agents)*observerCount) / float64(simBeat)
	next := float64(s.now) + s.rand.ExpFloat64()/rate
	for end, second := s.now+d.Milliseconds(), s.sent; s.now < end; {
		if s.now++; s.now%1000 == 0 {
			s.busiest, second = max(s.busiest, s.sent-second), s.sent
		}
		for ; next <= float64(s.now); next += s.rand.ExpFloat64() / rate {
			s.holdUp(s.agents[s.rand.IntN(len(s.agents))])
		}
		bucket := &s.events[s.now%int64(len(s.events))]
		for i := 0; i < len(*bucket); i++ {
			s.handle((*bucket)[i])
		}
		clear(*bucket)
		if *bucket = (*bucket)[:0]; cap(*bucket) > 1<<16 {
			*bucket = nil
		}
	}
}

// holdUp drops a heartbeat to an agent, and its retransmission.
func (s *simulation) holdUp(a *simAgent) {
	l := a.observing[s.rand.IntN(len(a.observing))]
	if l.until >= s.now {
		return
	}
	l.from, l.until = s.now, s.now+simResend*3
	for resend := int64(simResend * 4); s.rand.Float64() < s.loss; resend *= 2 {
		l.until += resend
	}
	s.wake(a)
	s.at(l.until+simWay, simEvent{kind: simHears, to: a.node})
}

// delay returns a packet's latency, including any retransmission.
func (s *simulation) delay(resend int64) int64 {
	d := int64(simWay)
	for ; s.rand.Float64() < s.loss; resend *= 2 {
		d += resend
	}
	return d
}

func (a *simAgent) isStopped(t int64) bool { return a.stopped <= t && t < a.resumed }

func (s *simulation) runs(a *simAgent) bool { return !a.away && !a.isStopped(s.now) }

// wake lets an agent tick.
func (s *simulation) wake(a *simAgent) {
	if a.awake || a.away {
		return
	}
	a.awake = true
	phase := int64(a.node) * 37 % simTick
	s.at(s.now+simTick-(s.now+phase)%simTick, simEvent{kind: simTicks, to: a.node})
	if !a.view.lastTick.IsZero() {
		a.view.lastTick = s.time(s.now) // it has ticked all the time
	}
}

func (s *simulation) handle(e simEvent) {
	a := s.agents[e.to]
	if a.isStopped(s.now) && a.resumed < simNever {
		s.at(a.resumed, e) // all that waits
		return
	}
	if !s.runs(a) {
		a.awake = a.awake && e.kind != simTicks
		return
	}
	now := s.time(s.now)
	switch e.kind {
	case simTicks:
		s.hear(a)
		for _, node := range a.view.Tick(now) {
			s.check(a, s.agents[s.rings.number[node]])
		}
		if a.awake = !s.isQuiet(a); a.awake {
			s.at(s.now+simTick, e)
		}
	case simHears:
		s.hear(a)
	case simReceives:
		if !a.awake {
			a.view.latest = now
		}
		if s.agents[e.from].side == a.side && a.view.Receive(e.report.Report) {
			s.wake(a)
			s.send(a, e.report, e.from)
		}
		return
	case simPasses:
		if l := a.linkTo(s.agents[e.from]); l != nil && l.open <= s.now && !s.knows(l.of, e.report) {
			s.sendBy(l, a, e.report)
		}
		return
	case simConnects:
		s.answered(a, s.agents[e.from])
	case simFails:
		if b := s.agents[e.from]; b.resumed > e.began && b.resumed < s.now && a.side == b.side {
			s.answered(a, b)
		} else {
			a.view.CheckFailed(now, s.rings.nodes[e.from])
		}
	}
	if r, changed := a.view.Own(now); changed {
		s.reports++
		s.wake(a)
		s.send(a, &simReport{r, reportSize(r)}, a.node)
	}
	s.look(a)
}

// hear delivers the received heartbeats to the view.
func (s *simulation) hear(a *simAgent) {
	for _, l := range a.observing {
		if t := s.lastBeat(l); t > l.heard {
			l.heard = t
			a.view.Heard(s.time(t), s.rings.nodes[l.of.node])
		}
	}
}

// lastBeat returns when the last heartbeat arrived.
func (s *simulation) lastBeat(l *simLink) int64 {
	from := l.of
	if l.open > s.now {
		return 0
	}
	sent := s.now - simWay - from.late
	if l.from <= s.now && s.now <= l.until {
		sent = min(sent, l.from-simWay)
	}
	beat := func(t int64) int64 { return t - (t+int64(from.node)*61)%simBeat }
	t := beat(sent)
	if from.isStopped(t) {
		t = beat(from.stopped)
	}
	return max(t+simWay+from.late, l.open)
}

// check connects to a node.
func (s *simulation) check(a, b *simAgent) {
	s.count(a, 3*(simAck+200))
	d := s.delay(simResendSYN) + s.delay(simResendSYN) + s.delay(simResend) + s.delay(simResend) + b.late
	if d > simCheck || b.isStopped(s.now) || a.side != b.side {
		s.at(s.now+simCheck, simEvent{kind: simFails, to: a.node, from: b.node, began: s.now})
		return
	}
	s.at(s.now+d, simEvent{kind: simConnects, to: a.node, from: b.node})
}

// answered records a successful probe, and reopens the stream to the node's agent if it is broken.
func (s *simulation) answered(a, b *simAgent) {
	a.view.Heard(s.time(s.now), s.rings.nodes[b.node])
	if l := a.linkTo(b); l != nil && l.open == simNever && !b.away && !b.isStopped(s.now) && a.side == b.side {
		l.open = s.now
		s.exchange(l)
	}
}

// exchange syncs reports over a new stream. The observed agent cannot know what its observer lacks, so it sends
// everything.
func (s *simulation) exchange(l *simLink) {
	for _, r := range l.of.view.Reports() {
		s.sendBy(l, l.of, &simReport{r, reportSize(r)})
	}
	for _, r := range l.observer.view.Reports() {
		if r := (&simReport{r, reportSize(r)}); !s.knows(l.of, r) {
			s.sendBy(l, l.observer, r)
		}
	}
}

// count notes that an agent has sent some bytes.
func (s *simulation) count(a *simAgent, bytes int64) {
	a.sent += bytes
	s.sent += bytes
}

// send forwards a report on all streams except the one that delivered it: to observers immediately, and to observed
// nodes after a short delay unless they have sent it themselves.
func (s *simulation) send(a *simAgent, r *simReport, from int32) {
	for _, l := range a.observers {
		if l.observer.node != from && l.open <= s.now {
			s.sendBy(l, a, r)
		}
	}
	for _, l := range a.observing {
		if l.of.node != from && l.open <= s.now {
			s.at(s.now+simPatience, simEvent{kind: simPasses, to: a.node, from: l.of.node, report: r})
		}
	}
}

// knows reports whether an agent has the report or a later one.
func (s *simulation) knows(a *simAgent, r *simReport) bool {
	known := a.view.reports[s.rings.number[r.Observer]]
	return known != nil && known.Time >= r.Time
}

// linkTo returns the stream from a node that the agent observes.
func (a *simAgent) linkTo(b *simAgent) *simLink {
	for _, l := range a.observing {
		if l.of == b {
			return l
		}
	}
	return nil
}

// sendBy sends a report on a stream. Simultaneous reports share one message.
func (s *simulation) sendBy(l *simLink, a *simAgent, r *simReport) {
	b, direction := l.of, 0
	if a == l.of {
		b, direction = l.observer, 1
	}
	s.count(a, r.size)
	if l.sent[direction] != s.now {
		l.sent[direction] = s.now
		s.count(a, simFrame)
		s.count(b, simAck)
	}
	s.at(s.now+s.delay(simResend)+a.late, simEvent{kind: simReceives, to: b.node, from: a.node, report: r})
}

// reportSizes has the size of a message with a report, by the number of silent nodes. All names
// have the same length.
var reportSizes = map[int]int64{}

func reportSize(r Report) int64 {
	if size, ok := reportSizes[len(r.Silent)]; ok {
		return size
	}
	m, err := proto.Marshal(&peerv1.Report{Observer: r.Observer, TimeMs: r.Time, Silent: r.Silent})
	if err != nil {
		panic(err)
	}
	signed := &peerv1.SignedReport{Report: m, Signature: make([]byte, 64), PublicKey: make([]byte, 32)}
	reportSizes[len(r.Silent)] = int64(proto.Size(&peerv1.ObserveMessage{Reports: []*peerv1.SignedReport{signed}}))
	return reportSizes[len(r.Silent)]
}

// look counts the nodes that the agent has newly marked as lost, and updates its streams.
func (s *simulation) look(a *simAgent) {
	if a.view.changes != a.changes {
		a.changes = a.view.changes
		for node, since := range a.view.Lost() {
			if !since.Equal(s.time(s.now)) {
				continue
			}
			if b := s.agents[s.rings.number[node]]; b.isStopped(s.now) && b.resumed == simNever {
				took := time.Duration(s.now-b.stopped) * time.Millisecond
				s.found, s.foundSum, s.foundMax = s.found+1, s.foundSum+took, max(s.foundMax, took)
			} else if a.side != b.side {
				s.hidden++
			} else if s.hears(b) {
				s.wrong++
			} else if s.now-a.started > 2000 {
				s.alarms++
			}
		}
	}
	s.connect(a)
}

// hears reports whether most observers of a node hear it, and have heard it for some seconds.
func (s *simulation) hears(b *simAgent) bool {
	const steady = 4000
	hear := 0
	for _, n := range s.rings.observers(nil, b.node, func(int32) bool { return false }) {
		if o := s.agents[n]; s.runs(o) && o.side == b.side && s.now-max(o.disturbed, b.disturbed) > steady {
			hear++
		}
	}
	return 2*hear > min(observerCount, len(s.agents)-1)
}

// connect opens and closes streams to match the view.
func (s *simulation) connect(a *simAgent) {
	a.observing = slices.DeleteFunc(a.observing, func(l *simLink) bool {
		if a.view.observed[s.rings.nodes[l.of.node]] != nil {
			return false
		}
		l.of.observers = remove(l.of.observers, l)
		return true
	})
	if len(a.observing) == len(a.view.observed) {
		return
	}
	for _, node := range a.view.Observed() {
		b := s.agents[s.rings.number[node]]
		if a.linkTo(b) != nil {
			continue
		}
		l := &simLink{open: simNever, observer: a, of: b}
		a.observing, b.observers = append(a.observing, l), append(b.observers, l)
		if a.side == b.side && !b.isStopped(s.now) && !b.away {
			s.at(s.now+6*simWay+s.delay(simResend), simEvent{kind: simConnects, to: a.node, from: b.node})
		}
	}
}

func remove(links []*simLink, l *simLink) []*simLink {
	return slices.DeleteFunc(links, func(m *simLink) bool { return m == l })
}

// isQuiet reports whether the agent's ticks would have no effect.
func (s *simulation) isQuiet(a *simAgent) bool {
	v := a.view
	if v.stale || !v.next.IsZero() || v.Isolated(s.time(s.now)) {
		return false
	}
	for _, l := range a.observing {
		if o := v.observed[s.rings.nodes[l.of.node]]; o == nil || o.silent || o.checking || l.open == simNever || s.now <= l.until || l.of.isStopped(s.now) {
			return false
		}
	}
	return true
}

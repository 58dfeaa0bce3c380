//go:build integration

package headless_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/testing/testseed"
)

const (
	historiesPerNode = 20
	callInterval     = 200 * time.Millisecond
)

var (
	seeds     = flag.Uint64("seeds", 20, "number of histories")
	firstSeed = flag.Uint64("seed", testseed.Offset()+1, "seed of the first history")
	logsAll   = flag.Bool("log-histories", false, "also log the histories that pass")
)

// outage is the state of the agent during a step. All histories of a node share them.
type outage string

const (
	running     outage = "running"
	agentKilled outage = "killed"
	agentHangs  outage = "hung"
)

var outages = []outage{running, running, agentKilled, running, running, agentHangs, running, running}

// dialing is how a client finds its pods.
type dialing string

const (
	roundRobin dialing = "round_robin over the Service"
	pickFirst  dialing = "pick_first over the Service"
	viaSubset  dialing = "round_robin over a second Service"
	onePod     dialing = "one pod by name"
	addresses  dialing = "round_robin over fixed addresses"
)

// Identical clients call the same pods, one with a sidecar and the [controls] without. In each step, the first may lose no
// more calls than a control, apart from exceptions_test.go. Calls must never reach a pod that they are not meant for.
func TestHeadlessServiceIsNeverWorseThanADirectConnection(t *testing.T) {
	end := *firstSeed + *seeds
	for seed := *firstSeed; seed < end; seed += historiesPerNode {
		t.Run(fmt.Sprint("from-", seed), func(t *testing.T) { playHistories(t, seed, min(end, seed+historiesPerNode), outages) })
	}
}

// The connections of a grpc-go client outlive their pods, then their Service, and then the agent.
func TestShortHistoryIsNoWorseThanADirectConnection(t *testing.T) {
	const seed = 20
	playHistories(t, seed, seed+1, []outage{running, running, agentKilled},
		(*history).replace, (*history).deleteService, (*history).crash)
}

// playHistories plays the histories of a range of seeds on one node, in lockstep. A script replaces their random changes.
func playHistories(t *testing.T, first, end uint64, outages []outage, script ...func(*history, *pod) change) {
	began := time.Now()
	w := newWorld(t)
	var histories []*history
	for seed := first; seed < end; seed++ {
		h := newHistory(w, seed)
		h.script = script
		w.worker(h.library, h.path)
		w.worker(h.library, direct)
		histories = append(histories, h)
	}
	for _, h := range histories {
		h.connectControls()
		h.client = w.connectClient(h.library, h.path, h.target)
	}
	for _, h := range histories {
		for _, c := range []*client{h.client, h.controls.peer, h.controls.twin, h.controls.pinned} {
			c.start(callInterval)
		}
		time.Sleep(callInterval / historiesPerNode)
	}
	t.Logf("the clients have connected after %v", time.Since(began).Round(time.Second))
	for i, o := range outages {
		playStep(w, histories, o)
		t.Logf("step %d has ended after %v", i+1, time.Since(began).Round(time.Second))
		if deadline, ok := t.Deadline(); ok && time.Until(deadline) < time.Minute && i+1 < len(outages) {
			t.Error("no time is left for the other steps; raise -timeout")
			break
		}
	}
	var total losses
	for _, h := range histories {
		isWorse, log := h.judge(&total)
		if isWorse {
			t.Errorf("history of seed %d (repeat with -seed %[1]d -seeds 1): %s, %s\n%s", h.seed, h.client, h.dialing, log)
		} else if *logsAll {
			t.Logf("history of seed %d: %s, %s\n%s", h.seed, h.client, h.dialing, log)
		}
	}
	t.Logf("%d calls failed with a sidecar, and %d without; steps by what explains their failures: %v",
		total.client, total.peer, total.steps)
}

func playStep(w *world, histories []*history, o outage) {
	from := time.Now()
	switch o {
	case agentKilled:
		w.node.Agent.Kill()
	case agentHangs:
		w.node.Agent.Pause()
	case running:
	}
	if o != running {
		time.Sleep(4 * time.Second) // the lease expires
	}
	concurrently(w.t, histories, func(h *history) {
		h.beginStep(o, from)
		for phase := range phases - 1 {
			h.playPhase(phase)
		}
	})
	endOutage(w, o)
	concurrently(w.t, histories, func(h *history) { h.playPhase(phases - 1) })
	for _, h := range histories {
		h.steps[len(h.steps)-1].to = time.Now()
	}
}

// concurrently calls a function for each history, so that none waits for the pods of another.
func concurrently(t *testing.T, histories []*history, play func(*history)) {
	var playing sync.WaitGroup
	for i, h := range histories {
		playing.Go(func() {
			time.Sleep(time.Duration(i) * phaseTime / historiesPerNode)
			play(h)
		})
	}
	playing.Wait()
	if t.Failed() {
		t.FailNow()
	}
}

func endOutage(w *world, o outage) {
	switch o {
	case agentKilled:
		w.node.RestartAgent()
	case agentHangs:
		must(w.t, w.node.Agent.Process.Process.Signal(syscall.SIGCONT))
	case running:
	}
}

// history is a Service, its client, and what happens to them.
type history struct {
	seed    uint64
	random  *rand.Rand
	library library
	path    path
	dialing dialing
	name    string // in DNS
	target  string
	service *service
	script  []func(*history, *pod) change // by step; it may be empty

	client   *client
	controls *controls
	// meant has the pods that calls may reach, and dialed the addresses that the client can have dialed.
	meant, dialed map[string]bool
	steps         []step
}

// step is a change of a history, as it was played.
type step struct {
	change
	outage   outage
	from, to time.Time
	phasesAt [phases]time.Time
	// isRedirected is set if the client's pods belong to a Service that opts in, before or after the change.
	isRedirected bool
}

func (h *history) beginStep(o outage, from time.Time) {
	s := h.service
	c := h.nextChange(o)
	isRedirected := s.optsIn || c.toggles || (s.subset != nil && s.subset.optsIn)
	h.unpinControl()
	if c.stalled != nil {
		h.pinControl(c.stalled, o)
	}
	followsOutage := len(h.steps) > 0 && h.steps[len(h.steps)-1].outage != running // the agent resets direct connections
	h.controls.expectLookups(c.stops > 0 || c.toggles || c.stalled != nil || followsOutage)
	h.steps = append(h.steps, step{change: c, outage: o, from: from, isRedirected: isRedirected})
}

func (h *history) playPhase(phase int) {
	current := &h.steps[len(h.steps)-1]
	current.phasesAt[phase] = time.Now()
	current.play(phase)
	if phase == 2 && len(h.steps) > 1 {
		if repair := h.steps[len(h.steps)-2].repair; repair != nil {
			repair()
		}
	}
	time.Sleep(phaseTime)
}

// named returns the Service whose DNS records the client uses.
func (h *history) named() *service {
	if h.dialing == viaSubset {
		return h.service.subset
	}
	return h.service
}

func pick[T any](random *rand.Rand, values ...T) T { return values[random.IntN(len(values))] }

// newHistory starts a seed's Service. Twenty consecutive seeds combine each library with each way of dialing.
func newHistory(w *world, seed uint64) *history {
	random := rand.New(rand.NewPCG(seed, 0))
	h := &history{
		seed: seed, random: random, meant: map[string]bool{}, dialed: map[string]bool{},
		library: libraries[seed%4],
		dialing: []dialing{roundRobin, pickFirst, viaSubset, onePod, addresses}[seed%5],
		path:    pick(random, plaintext, plaintext, plaintext, encrypted),
	}
	s := w.newService(fmt.Sprint("s", seed), modeOf(h.path), 3, random.IntN(6) > 0)
	h.service = s
	if h.dialing == viaSubset || random.IntN(3) == 0 {
		s.addSubset(random.IntN(3) > 0)
	}
	if (h.dialing == roundRobin || h.dialing == pickFirst) && random.IntN(3) == 0 {
		for i, p := range s.pods {
			s.setLeader(p, i == 0)
		}
	}
	h.name = h.named().name
	switch h.dialing {
	case roundRobin:
		h.target = s.byName()
	case pickFirst:
		h.target = s.byName() + "#pick_first"
	case viaSubset:
		h.target = s.subset.byName()
	case onePod:
		h.name = s.pods[0].hostname + "." + s.name
		h.target = s.byHostname(s.pods[0])
	case addresses:
		h.target = s.byAddress()
	}
	for _, p := range s.pods {
		h.notePod(p, h.dialing == addresses)
	}
	return h
}

// notePod records whether calls may reach a pod. A client reaches whichever pod has an address that it has dialed.
func (h *history) notePod(p *pod, isDialed bool) {
	switch {
	case !slices.Contains(h.service.pods, p):
	case h.dialing == viaSubset:
		isDialed = slices.Contains(h.service.subset.pods, p)
	case h.dialing == onePod:
		isDialed = p.hostname == "p0"
	case h.dialing != addresses:
		isDialed = true
	}
	h.dialed[p.IP] = h.dialed[p.IP] || isDialed
	h.meant[p.Pod.Name] = h.dialed[p.IP]
}

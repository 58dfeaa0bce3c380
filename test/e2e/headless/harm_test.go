//go:build integration

package headless_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/testing/testseed"
)

const (
	historiesPerNode = 10
	callInterval     = 100 * time.Millisecond
)

var (
	seeds     = flag.Uint64("seeds", 20, "number of histories")
	firstSeed = flag.Uint64("seed", testseed.Offset()+1, "seed of the first history")
)

// outage is the state of the agent during a step. All histories of a node share them.
type outage string

const (
	running     outage = "running"
	agentKilled outage = "killed"
	agentHangs  outage = "hung"
)

var steps = []outage{running, running, agentKilled, running, running, agentHangs, running, running}

// dialing is how a client finds its pods.
type dialing string

const (
	roundRobin dialing = "round_robin over the Service"
	pickFirst  dialing = "pick_first over the Service"
	viaSubset  dialing = "round_robin over a second Service"
	onePod     dialing = "one pod by name"
	addresses  dialing = "round_robin over fixed addresses"
)

// Two identical clients call the same pods, one with a sidecar and one without. In each step, the first may lose no more
// calls than the second, apart from exceptions_test.go. Calls must never reach a pod that they are not meant for.
//
// Both clients may look up names at any time. With gRPC's limit of one lookup in 30 seconds, the result of a step would
// depend on when each client last lost a connection; the guide describes that limitation.
func TestHeadlessServiceIsNeverWorseThanADirectConnection(t *testing.T) {
	t.Setenv("RESOLVE_FREELY", "1")
	for seed, end := *firstSeed, *firstSeed+*seeds; seed < end; seed += historiesPerNode {
		t.Run(fmt.Sprint("from-", seed), func(t *testing.T) {
			w := newWorld(t)
			var histories []*history
			for s := seed; s < min(end, seed+historiesPerNode); s++ {
				histories = append(histories, newHistory(w, s))
			}
			for _, h := range histories {
				h.client = w.startClient(h.library, h.path, h.target, callInterval)
				h.control = w.startClient(h.library, direct, h.target, callInterval)
			}
			for _, o := range steps {
				playStep(w, histories, o)
			}
			lost, lostDirectly := 0, 0
			for _, h := range histories {
				lost, lostDirectly = lost+h.lost, lostDirectly+h.lostDirectly
				if h.hasFailed {
					t.Errorf("history of seed %d (repeat with -seed %[1]d -seeds 1): %s, %s\n%s", h.seed, h.client, h.dialing, strings.Join(h.log, "\n"))
				}
			}
			t.Logf("%d calls failed with a sidecar, and %d without", lost, lostDirectly)
		})
	}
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
	changes := make([]change, len(histories))
	for i, h := range histories {
		changes[i] = h.nextChange(o)
	}
	for phase := range phases {
		for _, c := range changes {
			c.play(phase)
		}
		time.Sleep(phaseTime)
	}
	switch o {
	case agentKilled:
		w.node.RestartAgent()
	case agentHangs:
		must(w.t, w.node.Agent.Process.Process.Signal(syscall.SIGCONT))
	case running:
	}
	time.Sleep(phaseTime)
	to := time.Now()
	for i, h := range histories {
		h.judge(o, changes[i], h.client.between(from, to), h.control.between(from, to))
	}
}

// history is a Service, its client, and what happens to them.
type history struct {
	seed    uint64
	random  *rand.Rand
	library library
	path    path
	dialing dialing
	target  string
	service *service
	optsIn  bool

	client, control *client
	// meant has the pods that calls may reach, and dialed the addresses that the client can have dialed.
	meant, dialed               map[string]bool
	lost, lostDirectly          int
	saved                       int // calls that only the control has lost, less those that only the client has lost since
	hasToggled, hasSilencedAPod bool
	log                         []string
	wereBothStalled             bool // in the previous step
	hasFailed                   bool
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
		optsIn:  random.IntN(6) > 0,
	}
	s := w.newService(fmt.Sprint("s", seed), modeOf(h.path), 3, h.optsIn)
	h.service = s
	if h.dialing == viaSubset || random.IntN(3) == 0 {
		s.addSubset(random.IntN(3) > 0)
	}
	switch h.dialing {
	case roundRobin:
		h.target = s.byName()
	case pickFirst:
		h.target = s.byName() + "#pick_first"
	case viaSubset:
		h.target = s.subset.byName()
	case onePod:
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

func (h *history) judge(o outage, c change, got, control outcome) {
	verdict := ""
	for pod := range got.byPod {
		if !h.meant[pod] {
			verdict = "WRONG POD "
		}
	}
	if len(got.failed) > len(control.failed)+h.allowance(o, c, got, control) {
		verdict += "WORSE "
	}
	h.lost, h.lostDirectly = h.lost+len(got.failed), h.lostDirectly+len(control.failed)
	h.saved = max(h.saved+len(control.failed)-len(got.failed), 0)
	if o != running && h.optsIn {
		h.saved += lostByAReset // the client may have connected directly
	}
	h.wereBothStalled = h.hasSilencedAPod && len(got.byPod) == 0 && len(control.failed) > 0
	h.hasFailed = h.hasFailed || verdict != ""
	h.log = append(h.log, fmt.Sprintf("%sagent %s, opted in: %t, %s: %s\n\tcontrol: %s", verdict, o, h.optsIn, c.name, got, control))
}

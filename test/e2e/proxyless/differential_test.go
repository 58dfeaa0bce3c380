//go:build integration

package proxyless_test

import (
	"context"
	"flag"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/internal/testing/testseed"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/internal/grpcworker"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

const (
	historiesPerRound = 40
	// Each client makes stepCalls calls between two events, and finalCalls whose pods are checked.
	stepCalls, finalCalls = 15, 400
	// The agent finds idle streams within streamCalls, which take about 20 load reports.
	streamCalls = 200
)

var (
	seeds     = flag.Uint64("seeds", historiesPerRound, "number of histories")
	firstSeed = flag.Uint64("seed", testseed.Offset()+1, "seed of the first history")
)

// Two workers of the same library play each generated history, one with xds:/// and one with plain round robin. Unless
// the control does no better, the proxyless worker must survive and exit, its calls must succeed, and they must reach
// the pods that the Service's settings promise. exceptions_test.go lists what may differ.
func TestProxylessClientsAreNoWorseThanRoundRobin(t *testing.T) {
	end := *firstSeed + *seeds
	for first := *firstSeed; first < end; first += historiesPerRound {
		t.Run(fmt.Sprint("from-", first), func(t *testing.T) {
			r := newRound(t, first, min(first+historiesPerRound, end))
			r.play()
			r.check()
		})
	}
}

// round plays histories in lockstep, with one agent, and two workers per library.
type round struct {
	t        *testing.T
	node     *testbed.Node
	manifest *testbed.Manifest
	agent    *testbed.Agent
	stateDir string

	workers    map[workerKind]pair[*grpcworker.Worker]
	workerPods []*corev1.Pod
	services   []*service
	callers    []pair[*caller] // by service
}

// workerKind selects the workers of a history. A client that may linger must not hide that another one does.
type workerKind struct {
	*library
	mayLinger bool
}

func kindOf(h *history) workerKind { return workerKind{h.library, h.mayLinger()} }

type pair[T any] struct{ proxyless, control T }

func (p pair[T]) both() []T { return []T{p.proxyless, p.control} }

func newRound(t *testing.T, first, end uint64) *round {
	r := &round{t: t, node: testbed.NewNode(t), manifest: testbed.NewManifest(t), workers: map[workerKind]pair[*grpcworker.Worker]{}}
	r.stateDir = t.TempDir()
	for seed := first; seed < end; seed++ {
		s := newService(t, generate(seed), len(r.services))
		workers := r.workersOf(kindOf(s.history))
		r.services = append(r.services, s)
		r.callers = append(r.callers, pair[*caller]{
			proxyless: &caller{service: s, worker: workers.proxyless, target: s.xdsTarget()},
			control:   &caller{service: s, worker: workers.control, target: s.plainTarget()},
		})
	}
	r.writeManifest()
	r.startAgent()
	r.loadJavaClasses()
	return r
}

// loadJavaClasses makes the first call of each proxyless JVM, without a deadline and to a target that no history uses.
// That call takes two seconds of CPU time, so on a busy machine it misses the workers' deadline with any xDS server.
func (r *round) loadJavaClasses() {
	for l, workers := range r.workers {
		if !strings.HasPrefix(l.name, "grpc-java") {
			continue
		}
		select {
		case <-workers.proxyless.Send("watch", "xds:///unserved.prod:80", "/unserved.v1.Service/Watch"):
		case <-workers.proxyless.Exited:
			r.failOnExit()
		case <-time.After(8 * testbed.Timeout):
			r.t.Fatalf("the first call of %s did not end", l.name)
		}
	}
}

func (r *round) workersOf(l workerKind) pair[*grpcworker.Worker] {
	if _, ok := r.workers[l]; !ok {
		pod, _ := r.manifest.Serve(fmt.Sprint(l.name, "-1-", len(r.workers)), nil) // the agent uses only the reports of its node's pods
		bootstrap, errs, exit := testbed.RunCommand(r.t, "bootstrap", "--format", "grpc",
			"--ads-socket", r.node.ADSSocket, "--node-id", "prod/"+pod.Name)
		if exit != 0 {
			r.t.Fatalf("fingerpost bootstrap: %s", errs)
		}
		command := l.command(r.t)
		withBootstrap := func(b string) []string { return append([]string{"GRPC_XDS_BOOTSTRAP_CONFIG=" + b}, command...) }
		r.workerPods = append(r.workerPods, pod)
		r.workers[l] = pair[*grpcworker.Worker]{
			proxyless: grpcworker.Start(r.t, l.name, withBootstrap(bootstrap), nil),
			control:   grpcworker.Start(r.t, l.name+" (control)", withBootstrap("{}"), nil),
		}
	}
	return r.workers[l]
}

func (r *round) startAgent() {
	r.agent = r.node.StartAgent(r.t, "--source", r.manifest.Source(), "--state-dir", r.stateDir).WaitReady()
}

func (r *round) writeManifest() {
	r.manifest.Pods, r.manifest.Objects = append([]*corev1.Pod{}, r.workerPods...), nil
	for _, s := range r.services {
		s.addTo(r.manifest)
	}
	r.manifest.Write()
}

func (r *round) play() {
	began := time.Now()
	ctx, cancel := context.WithCancel(r.t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	for _, callers := range r.callers {
		for _, c := range callers.both() {
			running.Go(func() { c.repeatSequence(ctx) })
			for range c.service.streams {
				running.Go(func() { c.keepStream(ctx) })
			}
		}
	}
	r.waitCalls(stepCalls)
	for step := range steps {
		r.playStep(step)
		r.t.Logf("step %d has ended after %v", step+1, time.Since(began).Round(time.Second))
	}
	r.waitCalls(streamCalls + finalCalls)
}

func (r *round) playStep(step int) {
	clients := len(r.agent.Proxies())
	endOutage := r.beginOutage(steps[step])
	for i, s := range r.services {
		s.change(s.settings[step+1])
		control := r.callers[i].control
		control.locked(func() { control.target = s.plainTarget() })
		for _, c := range r.callers[i].both() {
			c.locked(func() { c.step = step + 1 })
		}
	}
	r.writeManifest()
	if endOutage != nil {
		r.waitCallsOf(2*stepCalls, func(p pair[*caller]) []*caller { return []*caller{p.control} }) // the others may need the agent
		endOutage()
	}
	// Terminating pods keep serving until the clients know, as with a preStop hook.
	rig.Eventually(r.t, 4*testbed.Timeout, func() error {
		r.failOnExit()
		if len(r.agent.Proxies()) < clients {
			return fmt.Errorf("not all of %d clients have reconnected", clients)
		}
		return nil
	})
	r.settle()
	for _, s := range r.services {
		s.finishChange()
	}
	r.writeManifest()
	r.settle()
	for _, s := range r.services {
		s.stopTerminating(step + 1)
	}
	r.writeManifest()
}

// settle waits until the clients have the manifest, and their earlier calls have ended.
func (r *round) settle() {
	fixture.Sync(r.agent)
	r.waitCalls(stepCalls)
}

// beginOutage returns the function that ends the outage, or nil if there is none.
func (r *round) beginOutage(o outage) (end func()) {
	switch o {
	case agentKilled:
		r.agent.Kill()
		return r.startAgent
	case agentStopped:
		r.agent.Stop()
		return r.startAgent
	case agentHung:
		return r.agent.Pause()
	}
	return nil
}

// waitCalls waits until each caller has made n more calls.
func (r *round) waitCalls(n int) { r.waitCallsOf(n, pair[*caller].both) }

func (r *round) waitCallsOf(n int, choose func(pair[*caller]) []*caller) {
	wanted := map[*caller]int{}
	for _, callers := range r.callers {
		for _, c := range choose(callers) {
			wanted[c] = c.callCount() + n
		}
	}
	rig.Eventually(r.t, 8*testbed.Timeout, func() error {
		r.failOnExit()
		for c, want := range wanted {
			if got := c.callCount(); got < want {
				return fmt.Errorf("seed %d: %s has made %d of %d calls", c.service.seed, c.worker.Name, got, want)
			}
		}
		return nil
	})
}

// failOnExit ends the test if a worker has crashed.
func (r *round) failOnExit() {
	for l, workers := range r.workers {
		for _, w := range workers.both() {
			if !notify.IsClosed(w.Exited) {
				continue
			}
			var histories []string
			for i, s := range r.services {
				if c := r.callers[i].proxyless; kindOf(s.history) == l {
					c.locked(func() { histories = append(histories, fmt.Sprintf("seed %d, step %d: %s", s.seed, c.step, s.history)) })
				}
			}
			r.t.Fatalf("%s exited: %v\n%s", w.Name, w.Err, strings.Join(histories, "\n"))
		}
	}
}

func (r *round) check() {
	r.checkClientsAsTheAgentSeesThem()
	var finishing sync.WaitGroup
	for kind, workers := range r.workers {
		if kind.mayLinger {
			continue
		}
		finishing.Go(func() {
			if err, control := workers.proxyless.Finish(), workers.control.Finish(); err != nil && control == nil {
				r.t.Errorf("%s did not exit normally: %v", workers.proxyless.Name, err)
			}
		})
	}
	finishing.Wait()
	for i, s := range r.services {
		r.t.Run(fmt.Sprint("seed-", s.seed), func(t *testing.T) {
			t.Log(s.history)
			checkCalls(t, r.callers[i])
			checkStalls(t, r.callers[i])
			checkPlacement(t, r.callers[i])
		})
	}
}

// checkClientsAsTheAgentSeesThem checks that no client has rejected a resource, and that the agent knows its library.
func (r *round) checkClientsAsTheAgentSeesThem() {
	for _, c := range r.agent.Proxies() {
		for name, state := range c.Types {
			if state.Nack != nil {
				r.t.Errorf("%s rejected %s: %s", c.ID, name, state.Nack.Error)
			}
		}
		if len(c.Warnings) > 0 {
			r.t.Errorf("%s has warnings: %q", c.ID, c.Warnings)
		}
	}
}

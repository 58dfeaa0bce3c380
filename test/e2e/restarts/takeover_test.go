//go:build integration

package restarts_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds/client"
)

// checkAlwaysReachable connects to the ADS socket in a loop until stop is called. stop fails the
// test if a connection failed.
func checkAlwaysReachable(s *testbed.Node, t *testing.T) (stop func()) {
	end := make(chan struct{})
	var done sync.WaitGroup
	var failed error
	done.Go(func() {
		tick := time.NewTicker(time.Millisecond)
		defer tick.Stop()
		for {
			c, err := net.Dial("unix", s.ADSSocket)
			if err != nil {
				failed = err
				return
			}
			c.Close()
			select {
			case <-tick.C:
			case <-end:
				return
			}
		}
	})
	stop = sync.OnceFunc(func() {
		close(end)
		done.Wait()
		if failed != nil {
			t.Errorf("the ADS socket could not be reached: %v", failed)
		}
	})
	t.Cleanup(stop)
	return stop
}

func TestHandOverRemovesAndRepeatsNoResources(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	w.Serve("web-1-a", []string{"shop.Web", "shop.Admin"})
	cart, _ := w.Serve("cart-1-a", []string{"shop.Cart"})
	w.Write()
	clusters := []string{"prod/shop.Admin", "prod/shop.Cart", "prod/shop.Web"}
	a := s.StartInstance(t, "--source", w.Source()).WaitReady()
	a.WaitTakeover("on")
	delta := StartPersistentClient(s, t, "prod/delta", true, client.Memory{}, clusters...)
	sotw := StartPersistentClient(s, t, "prod/sotw", false, client.Memory{}, clusters...)
	delta.WaitEndpoints()
	sotw.WaitEndpoints()
	delta.ForgetReceived()
	stop := checkAlwaysReachable(s, t)
	// The predecessors keep running. They must not disturb the successor.
	for range 3 {
		b := s.StartInstance(t, "--source", w.Source()).WaitReady()
		b.WaitTakeover("on")
		b.WaitAccepted("prod/delta")
		b.WaitAccepted("prod/sotw", "cds", "eds", "lds", "rds")
		a.WaitTakeover(fmt.Sprintf("off: released to pid %d", b.Process.Process.Pid))
		if _, body, err := a.Get("/ready"); err != nil || !strings.Contains(body, "the ADS socket is served by another agent") {
			t.Errorf("/ready of the predecessor: %s, %v", body, err)
		}
		rig.Until(t, testbed.Timeout, "the predecessor has no clients", func() bool { return a.Status().Proxies == 0 })
		if got := delta.Received(); len(got) != 0 {
			t.Errorf("the delta client was sent %v again", got)
		}
		a = b
	}
	// The shared admin socket leads to the successor too.
	shared := *a
	shared.Node = s
	if n := shared.Status().Proxies; n != 2 {
		t.Errorf("status by the shared admin socket has %d clients", n)
	}
	port := cart.Spec.Containers[0].Ports[0].ContainerPort
	w.Add(testbed.NewPod("cart-1-b", testbed.NextAddr(), int(port)))
	w.Write()
	for _, f := range []*PersistentClient{delta, sotw} {
		rig.Eventually(t, testbed.Timeout, func() error {
			f.mu.Lock()
			defer f.mu.Unlock()
			if got, err := testbed.EndpointsIn(f.memory, "prod/shop.Cart"); err != nil || len(got) != 2 {
				return fmt.Errorf("endpoints %v, %v", got, err)
			}
			return nil
		})
		if lost := f.Removed(); len(lost) != 0 {
			t.Errorf("%s lost %v", f.id, lost)
		}
	}
	stop()
}

func TestSuccessorRefusesAnAgentWithoutTakeover(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	w.Write()
	s.StartInstance(t, "--source", w.Source()).WaitReady()
	b := s.StartInstance(t, "--source", w.Source()).WaitReady()
	_, errs, code := testbed.RunCommand(t, s.AgentArgs("--source", w.Source())...)
	if pid := fmt.Sprintf("pid %d", b.Process.Process.Pid); code != 1 || strings.Count(errs, "\n") != 1 || !strings.Contains(errs, pid) || !strings.Contains(errs, s.ADSSocket) {
		t.Errorf("exit %d, %q, want one line with %s", code, errs, pid)
	}
	b.WaitReady()
}

// Successors are killed at random moments of the hand-over, for example between two renames of the
// sockets. The holder must serve again each time, and clients must lose nothing.
func TestSuccessorKilledDuringTheHandOverChangesNothing(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	w.Serve("web-1-a", []string{"shop.Web"})
	w.Write()
	a := s.StartInstance(t, "--source", w.Source()).WaitReady()
	delta := StartPersistentClient(s, t, "prod/delta", true, client.Memory{}, "prod/shop.Web")
	sotw := StartPersistentClient(s, t, "prod/sotw", false, client.Memory{}, "prod/shop.Web")
	delta.WaitEndpoints()
	sotw.WaitEndpoints()
	delta.ForgetReceived()
	for i := range rounds {
		b := s.StartInstance(t, "--source", w.Source())
		if i%2 == 0 {
			b.WaitLogged("took over the ADS socket") // clients are reconnecting
		} else {
			b.WaitLogged("ready")
			// The hand-over takes a few milliseconds. A random number of system calls spreads the
			// kills over them.
			for range rand.IntN(50000) {
				syscall.Getpid()
			}
		}
		b.Kill()
		a.WaitReady()
		a.WaitTakeover("on")
		a.WaitAccepted("prod/delta")
		a.WaitAccepted("prod/sotw", "cds", "eds", "lds", "rds")
	}
	for _, f := range []*PersistentClient{delta, sotw} {
		if lost := f.Removed(); len(lost) != 0 {
			t.Errorf("%s lost %v", f.id, lost)
		}
	}
	if got := delta.Received(); len(got) != 0 {
		t.Errorf("the delta client was sent %v again", got)
	}
}

func TestRemainingAgentServesAfterOthersEnd(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	w.Serve("web-1-a", []string{"shop.Web"})
	w.Write()
	agents := []*testbed.Agent{}
	for range 3 {
		agents = append(agents, s.StartInstance(t, "--source", w.Source()).WaitReady())
	}
	f := StartPersistentClient(s, t, "prod/delta", true, client.Memory{}, "prod/shop.Web")
	f.WaitEndpoints()
	f.ForgetReceived()
	serving := 2
	for len(agents) > 1 {
		if len(agents) == 3 {
			agents[serving].Kill()
		} else {
			agents[serving].Stop()
		}
		agents = append(agents[:serving], agents[serving+1:]...)
		// Any of the remaining agents may take over.
		rig.Eventually(t, testbed.Timeout, func() error {
			for i, a := range agents {
				if _, body, err := a.Get("/ready"); err == nil && strings.Contains(body, "true") {
					serving = i
					return nil
				}
			}
			return errors.New("no agent is ready")
		})
		agents[serving].WaitAccepted("prod/delta")
	}
	if lost, came := f.Removed(), f.Received(); len(lost)+len(came) != 0 {
		t.Errorf("the client lost %v and was sent %v", lost, came)
	}
	// Another agent takes over from the last one.
	last := s.StartInstance(t, "--source", w.Source()).WaitReady()
	last.WaitAccepted("prod/delta")
	agents[0].WaitTakeover(fmt.Sprintf("off: released to pid %d", last.Process.Process.Pid))
}

// A successor takes over the socket once it can serve clients, or immediately if the holder dies first.
func TestSuccessorTakesOverEarlyIfTheHolderDies(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	r := testbed.NewReflection()
	w.Serve("web-1-a", []string{"shop.Web"}, r.ServerOption())
	w.Write()
	a := s.StartInstance(t, "--source", w.Source()).WaitReady()
	r.Hold()
	defer r.Release()
	b := s.StartInstance(t, "--source", w.Source())
	b.WaitLive()
	b.WaitTakeover(fmt.Sprintf("off: this agent is not ready yet; %s is served by another agent (pid %d)", s.ADSSocket, a.Process.Process.Pid))
	if out := b.Run("status", "-o", "wide"); !strings.Contains(out, "ready") {
		t.Errorf("status of the successor: %s", out)
	}
	a.WaitReady()
	a.Kill()
	b.WaitTakeover("on")
	if gate := b.Status().Gate; gate != "closed" {
		t.Errorf("the successor took over only once it could answer clients (gate %s)", gate)
	}
}

func TestReconnectingClientsAreSentNothingAgain(t *testing.T) {
	fixture.WithoutRaceDetector(t)
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	reflection := testbed.NewReflection()
	var clusters []string
	for i := range 10 {
		var services []string
		for j := range 30 {
			services = append(services, fmt.Sprintf("shop.v%d.Service%d", i, j))
			clusters = append(clusters, "prod/"+services[j])
		}
		w.Serve(fmt.Sprintf("web%d-1-a", i), services, reflection.ServerOption())
	}
	w.Write()
	a := s.StartInstance(t, "--source", w.Source()).WaitReady()
	first := StartPersistentClient(s, t, "prod/first", true, client.Memory{}, clusters...)
	first.WaitEndpoints()
	first.Stop()
	const n = 110
	all := make([]*PersistentClient, n)
	for i := range all {
		all[i] = StartPersistentClient(s, t, fmt.Sprintf("prod/c-%d", i), true, first.memory, clusters...)
	}
	waitAllClients := func(a *testbed.Agent) {
		t.Helper()
		rig.Eventually(t, testbed.Timeout, func() error {
			if got := a.Status().Proxies; got != n {
				return fmt.Errorf("%d clients, want %d", got, n)
			}
			return nil
		})
	}
	waitAllClients(a)
	alone := testbed.NewNode(t).StartAgent(t, "--source", w.Source()).WaitReady()
	_, before := testbed.MemoryOf(t, alone.Process.Process.Pid)
	alone.Stop()
	for _, how := range []string{"hand-over", "all at once"} {
		var b *testbed.Agent
		if how == "hand-over" {
			b = s.StartInstance(t, "--source", w.Source()).WaitReady()
			waitAllClients(b)
			a.Stop()
		} else {
			a.Kill()
			// The worst case: all clients reconnect before the agent knows any of their resources.
			reflection.Hold()
			b = s.StartAgent(t, "--source", w.Source()).WaitLive()
			waitAllClients(b)
			reflection.Release()
		}
		waitAllClients(b)
		b.WaitReady()
		steady, peak := testbed.MemoryOf(t, b.Process.Process.Pid)
		t.Logf("%s: %d clients with %d services each: at most %d kB resident without clients, %d kB with them, at most %d kB", how, n, len(clusters), before, steady, peak)
		if peak > before+30_000 {
			t.Errorf("%s: the peak is %d kB, that of a start without clients %d kB", how, peak, before)
		}
		// This change is sent after anything that the reconnects could have caused.
		w.Serve(strings.ReplaceAll(how, " ", "-")+"-1-a", []string{"shop.New" + strconv.Itoa(b.Process.Process.Pid)})
		w.Write()
		for _, f := range all {
			rig.Eventually(t, testbed.Timeout, func() error {
				if got := f.Received(); len(got) == 0 {
					return fmt.Errorf("%s was not sent the new service", f.id)
				}
				return nil
			})
			if got := f.Received(); len(got) != 1 || !strings.HasPrefix(got[0], "cds prod/shop.") {
				t.Errorf("%s: %s was sent %v, want only the new cluster", how, f.id, got)
			}
			f.ForgetReceived()
		}
		a = b
	}
	for _, f := range all {
		if lost := f.Removed(); len(lost) != 0 {
			t.Errorf("%s lost %v", f.id, lost)
		}
	}
}

// During a rollout two containers share the socket directories, but have different PID
// namespaces. The probes of each container must reach the agent in the same container.
func TestCommandsInAContainerReachItsOwnAgent(t *testing.T) {
	t.Parallel()
	unshare, err := exec.LookPath("unshare")
	if err == nil {
		err = exec.Command(unshare, "--pid", "--fork", "--mount-proc", "true").Run()
	}
	if err != nil {
		t.Skipf("no pid namespace can be made here: %v", err)
	}
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	w.Write()
	container := func(node string) *testbed.Agent {
		args := append([]string{"--pid", "--fork", "--kill-child", "--mount-proc", testbed.Program}, s.AgentArgs("--takeover", "--source", w.Source(), "--node-name", node)...)
		a := s.StartAgentCommand(t, exec.Command(unshare, args...))
		t.Cleanup(a.Kill) // unshare ignores SIGTERM
		return a
	}
	// run runs a command in the container, as kubectl exec does.
	run := func(a *testbed.Agent, args ...string) (string, error) {
		children, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/children", a.Process.Process.Pid, a.Process.Process.Pid))
		if err != nil || len(strings.Fields(string(children))) != 1 {
			return "", fmt.Errorf("children %q, %w", children, err)
		}
		enter := append([]string{"--target", strings.Fields(string(children))[0], "--pid", "--mount", testbed.Program}, args...)
		out, err := exec.Command("nsenter", append(enter, "--admin-socket", s.AdminSocket)...).CombinedOutput()
		if err != nil {
			err = fmt.Errorf("%w: %s", err, out)
		}
		return string(out), err
	}
	waitStatus := func(a *testbed.Agent, node, takeover string) {
		t.Helper()
		rig.Eventually(t, testbed.Timeout, func() error {
			out, err := run(a, "status", "-o", "wide")
			if err == nil && (!strings.Contains(out, node) || !strings.Contains(out, takeover)) {
				err = fmt.Errorf("status in the container of %s, want %s:\n%s", node, takeover, out)
			}
			return err
		})
	}
	waitReady := func(a *testbed.Agent) {
		t.Helper()
		rig.Eventually(t, testbed.Timeout, func() error { _, err := run(a, "status", "--ready"); return err })
	}
	a := container("old")
	waitStatus(a, "old", "on")
	waitReady(a)
	b := container("new")
	waitStatus(b, "new", "on")
	waitReady(b)
	waitStatus(a, "old", "off: released to an agent in another PID namespace")
	if out, err := run(a, "status", "--ready"); err == nil {
		t.Errorf("the predecessor is ready: %s", out)
	}
	b.Kill()
	waitStatus(a, "old", "on")
	waitReady(a)
}

//go:build integration

package headless_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

// dial opens one connection to a pod's address.
func dial(t *testing.T, from *testbed.TLSPod, to *pod, authority string) *grpc.ClientConn {
	conn := testbed.DialFrom(t, from.Network, to.address(), grpc.WithAuthority(authority))
	t.Cleanup(func() { conn.Close() })
	return conn
}

// dialOnce is like dial, but cannot reconnect. A real client would resolve its name again before it does.
func dialOnce(t *testing.T, from *testbed.TLSPod, to *pod, authority string) *grpc.ClientConn {
	var hasDialed atomic.Bool
	dialer := func(ctx context.Context, address string) (net.Conn, error) {
		if hasDialed.Swap(true) {
			return nil, errors.New("the first connection has ended")
		}
		return from.Network.Dial(ctx, "tcp", address)
	}
	conn, err := grpc.NewClient("passthrough:///"+to.address(), grpc.WithAuthority(authority), grpc.WithContextDialer(dialer),
		grpc.WithTransportCredentials(insecure.NewCredentials()))
	must(t, err)
	t.Cleanup(func() { conn.Close() })
	return conn
}

// checkReaches checks that all of some calls succeed, and reach exactly these pods.
func checkReaches(t *testing.T, what string, conn *grpc.ClientConn, pods ...string) {
	t.Helper()
	got := map[string]int{}
	for range 30 * len(pods) {
		pod, err := testbed.Call(t, conn, grpcService)
		if err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		got[pod]++
	}
	if !slices.Equal(slices.Sorted(maps.Keys(got)), slices.Sorted(slices.Values(pods))) {
		t.Errorf("%s: the calls reached %v, want %v", what, got, pods)
	}
}

func waitOutput(t *testing.T, a *testbed.Agent, command string, texts ...string) {
	t.Helper()
	rig.Eventually(t, testbed.Timeout, func() error {
		out, errs, _ := testbed.RunCommand(t, append(strings.Fields(command), "--admin-socket", a.AdminSocket)...)
		out = strings.Join(strings.Fields(out+errs), " ")
		for _, text := range texts {
			if !strings.Contains(out, text) {
				return fmt.Errorf("%s lacks %q: %s", command, text, out)
			}
		}
		return nil
	})
}

func TestOnlyAMemberAndTheServicesNameSelectTheService(t *testing.T) {
	for _, p := range []path{plaintext, encrypted} {
		t.Run(string(p), func(t *testing.T) {
			w := newWorld(t)
			mode := map[path]string{plaintext: mtls.Disabled, encrypted: mtls.Strict}[p]
			cart, stock := w.newService("cart", mode, 3, true), w.newService("stock", mode, 2, true)
			even, web, ns := cart.addSubset(true), w.clientPod(p), w.node.API.NS
			web.WaitRedirected(stock.pods[1].address())
			first, second := cart.pods[0], cart.pods[1]
			testbed.WaitAnsweredBy(t, dial(t, web, stock.pods[0], "stock"), grpcService, stock.readyNames()...)
			testbed.WaitAnsweredBy(t, dial(t, web, first, "cart"), grpcService, cart.readyNames()...)

			for _, authority := range []string{"cart:50051", "cart." + ns, "Cart." + ns + ".svc:80", "cart." + ns + ".svc.cluster.local.:50051"} {
				checkReaches(t, authority, dial(t, web, second, authority), cart.readyNames()...)
			}
			checkReaches(t, "the second Service", dial(t, web, first, "cart-even:50051"), even.readyNames()...)
			for _, authority := range []string{
				second.address(), "p1.cart:50051", "p0.cart." + ns + ".svc.cluster.local:50051", "cart.example.com", "cart." + ns + "x",
				"cart-even:50051", "stock:50051", // Services that do not have the pod
			} {
				checkReaches(t, authority, dial(t, web, second, authority), second.Pod.Name)
			}

			explain := "explain call --from " + web.ID + " --authority %s " + method
			waitOutput(t, w.node.Agent, fmt.Sprintf(explain, "cart:50051"), "OK", "3 endpoints")
			waitOutput(t, w.node.Agent, fmt.Sprintf(explain, "p1.cart:50051"), "OK", second.Pod.Name)
		})
	}
}

func TestOptingOutEndsLoadBalancingIfThePodIsInAnotherService(t *testing.T) {
	w := newWorld(t)
	s, web := w.newService("cart", mtls.Disabled, 2, true), w.clientPod(plaintext)
	s.addSubset(true)
	first := s.pods[0]
	web.WaitRedirected(first.address())
	conn := dial(t, web, first, "cart")
	testbed.WaitAnsweredBy(t, conn, grpcService, s.readyNames()...)
	s.optIn(false)
	testbed.WaitAnsweredBy(t, conn, grpcService, first.Pod.Name)
	checkReaches(t, "a new connection", dialOnce(t, web, first, "cart"), first.Pod.Name)
}

func TestOptingOutLosesNoCallOfAConnectionThatOutlivedItsPod(t *testing.T) {
	for _, p := range []path{plaintext, encrypted} {
		t.Run(string(p), func(t *testing.T) {
			w := newWorld(t)
			s, web := w.newService("cart", modeOf(p), 3, true), w.clientPod(p)
			deleted, replaced, kept := s.pods[0], s.pods[1], s.pods[2]
			web.WaitRedirected(kept.address())
			toDeleted, toReplaced, toKept := dial(t, web, deleted, "cart"), dial(t, web, replaced, "cart"), dial(t, web, kept, "cart")
			for _, conn := range []*grpc.ClientConn{toDeleted, toReplaced, toKept} {
				testbed.WaitAnsweredBy(t, conn, grpcService, s.readyNames()...)
			}
			for _, old := range []*pod{deleted, replaced} {
				old.Server.Stop()
				s.remove(old)
			}
			s.start("p3", replaced.IP)
			testbed.WaitAnsweredBy(t, toKept, grpcService, s.readyNames()...)

			s.optIn(false)
			testbed.WaitAnsweredBy(t, toKept, grpcService, kept.Pod.Name)
			for name, conn := range map[string]*grpc.ClientConn{"is unused": toDeleted, "has another pod": toReplaced} {
				if _, err := testbed.Call(t, conn, grpcService); err != nil {
					t.Errorf("the connection whose address %s: %v", name, err)
				}
			}
		})
	}
}

func TestCallsToOnePodHaveMetrics(t *testing.T) {
	w := newWorld(t)
	s, web, a := w.newService("cart", mtls.Disabled, 2, false), w.clientPod(plaintext), w.node.Agent
	for _, p := range s.pods {
		conn := dial(t, web, p, p.address())
		_, stop := testbed.RepeatCall(t, func(int64) error {
			time.Sleep(200 * time.Millisecond)
			_, err := testbed.Call(t, conn, grpcService)
			return err
		})
		defer stop()
	}
	waitOutput(t, a, "status", "annotate the Service with "+annotations.BalanceHeadless)
	var reports []callstats.Report
	_, body, err := a.Get("/calls")
	must(t, errors.Join(err, json.Unmarshal([]byte(body), &reports)))
	if r := reports[0]; len(r.Rows) > 0 || len(r.Headless) != 1 || r.Headless[0].Callee.Workload != "Deployment/cart" {
		t.Errorf("without the annotation, the rows are %+v, and the flows %+v", r.Rows, r.Headless)
	}

	s.optIn(true) // the open connections are reset between two calls
	waitOutput(t, a, "calls", "Deployment/plaintext", "Deployment/cart", grpcService+"/Say")
	waitOutput(t, a, "top --watch=false", "Deployment/cart")
	var tapped testbed.Output
	tap := exec.CommandContext(testbed.WithTimeout(t), testbed.Program, "tap", grpcService, "--admin-socket", a.AdminSocket)
	tap.Stdout = &tapped
	must(t, tap.Start())
	defer func() {
		_ = tap.Process.Kill()
		_ = tap.Wait()
	}()
	rig.Eventually(t, testbed.Timeout, func() error {
		if want := "→ " + s.pods[0].ID; !strings.Contains(tapped.String(), want) {
			return fmt.Errorf("tap lacks %q: %s", want, tapped.String())
		}
		return nil
	})
	waitOutput(t, a, "status", "do not name it in their authority")
	if out := a.Run("calls"); strings.Count(out, "/Say") != 1 {
		t.Errorf("calls has several rows for one method:\n%s", out)
	}
}

// A client learns of neither the deletion nor the reuse while it is idle, because its connection ends at the sidecar.
func TestIdleConnectionsToAReusedAddress(t *testing.T) {
	for _, restartsAgent := range []bool{false, true} {
		t.Run(fmt.Sprint("restart=", restartsAgent), func(t *testing.T) {
			w := newWorld(t)
			s, web := w.newService("cart", mtls.Disabled, 2, true), w.clientPod(plaintext)
			other, old := w.newService("stock", mtls.Disabled, 1, true), s.pods[0]
			web.WaitRedirected(other.pods[0].address())
			toService, toPod := dial(t, web, old, "cart"), dialOnce(t, web, old, "p0.cart")
			testbed.WaitAnsweredBy(t, toService, grpcService, s.readyNames()...)
			checkReaches(t, "before", toPod, old.Pod.Name)

			if restartsAgent {
				w.node.Agent.Stop()
			}
			old.Server.Stop()
			s.remove(old)
			successor := other.start("p1", old.IP)
			if restartsAgent {
				w.node.RestartAgent()
			}
			testbed.WaitAnsweredBy(t, dial(t, web, successor, "stock"), grpcService, other.readyNames()...)

			if pod, err := testbed.Call(t, toPod, grpcService); err == nil {
				t.Errorf("a call that was meant for %s reached %s", old.Pod.Name, pod)
			}
			checkReaches(t, "the open connection to the Service", toService, s.readyNames()...)
			checkReaches(t, "a new connection with the old authority", dial(t, web, successor, "cart"), successor.Pod.Name)
		})
	}
}

// A direct client is refused while the pod stops, and then fails its calls at once, even though the address goes silent.
func TestCallsDoNotWaitForADeletedPodThatHasFailed(t *testing.T) {
	for _, p := range []path{direct, plaintext, encrypted} {
		t.Run(string(p), func(t *testing.T) {
			w := newWorld(t)
			s, web := w.newService("cart", modeOf(p), 1, true), w.clientPod(p)
			old := s.pods[0]
			if p != direct {
				web.WaitRedirected(old.address())
			}
			conn := dial(t, web, old, old.address())
			checkReaches(t, "before", conn, old.Pod.Name)
			checkUnavailable := func(when string) {
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second) // gRPC waits 20 s for a connection
				defer cancel()
				if _, err := demo.Say(ctx, conn, grpcService); status.Code(err) != codes.Unavailable {
					t.Fatalf("%s: %v", when, err)
				}
			}
			s.terminate(old)
			old.Server.GracefulStop()
			time.Sleep(500 * time.Millisecond)
			checkUnavailable("while the pod stops")
			s.remove(old)
			w.silence(old)
			for range 3 {
				time.Sleep(time.Second)
				checkUnavailable("after the deletion")
			}
		})
	}
}

func TestConnectionsOutliveTheirPodAndTheAgent(t *testing.T) {
	for _, p := range []path{plaintext, encrypted} {
		t.Run(string(p), func(t *testing.T) {
			w := newWorld(t)
			s, web := w.newService("cart", modeOf(p), 2, true), w.clientPod(p)
			web.WaitRedirected(s.pods[1].address())
			conn := dial(t, web, s.pods[0], "cart") // it cannot resolve the name again
			testbed.WaitAnsweredBy(t, conn, grpcService, s.readyNames()...)
			answered, stop := testbed.CallConstantly(t, conn, grpcService)
			defer stop()
			s.rollOut()
			member := s.pods[0]
			web.WaitRedirected(member.address())
			_, stopDialing := testbed.CallConstantly(t, dial(t, web, member, member.address()), grpcService)
			defer stopDialing()
			testbed.WaitMoreCalls(t, answered)
			takeOver := func() { w.node.TakeOver(w.node.AgentProgram) }
			for _, restart := range []func(){
				func() { w.node.RestartAgent() },
				takeOver, takeOver, takeOver, takeOver, // a sidecar may reconnect before the agent has the kernel's numbers
				func() { time.Sleep(11 * time.Second) }, // the agent resets other connections to deleted pods
			} {
				restart()
				testbed.WaitMoreCalls(t, answered)
			}
			s.scaleUp()
			testbed.WaitAnsweredBy(t, conn, grpcService, s.readyNames()...)
		})
	}
}

// No pod refuses a connection or responds, so each call would wait until the client cancels it.
func TestClientLeavesTheSidecarIfAllPodsGoSilentWithoutAnAgent(t *testing.T) {
	t.Setenv("RESOLVE_FREELY", "1")
	w := newWorld(t)
	s := w.newService("cart", mtls.Disabled, 2, true)
	w.clientPod(plaintext).WaitRedirected(s.pods[1].address())
	proxied := &client{w: w, worker: w.worker(libraries[0], plaintext), target: s.byName() + "#pick_first"}
	control := &client{w: w, worker: w.worker(libraries[0], direct), target: proxied.target}
	reached := map[string]bool{}
	rig.Eventually(t, testbed.Timeout, func() error {
		reached[proxied.call().Text] = true
		if !reached[s.pods[0].Pod.Name] || !reached[s.pods[1].Pod.Name] || control.call().Code != codes.OK {
			return fmt.Errorf("the calls reached %v", reached)
		}
		return nil
	})

	w.node.Agent.Kill()
	time.Sleep(4 * time.Second) // the lease expires
	s.rollOut()
	// The first call waits for its deadline, and the second gets GOAWAY. The third can race with that.
	for c, allowed := range map[*client]int{proxied: 3, control: 1} {
		for lost := 0; c.call().Code != codes.OK; lost++ {
			if lost == allowed {
				t.Fatalf("%s has lost more than %d calls", c, allowed)
			}
		}
	}
}

func TestUpgradeAndRollbackChangeNoPath(t *testing.T) {
	released := harness.Release(t, tools.LatestRelease)
	w := newWorld(t)
	w.node.TakeOver(released)
	s := w.newService("cart", mtls.Disabled, 2, false)
	web := w.node.NewPod("web-1-a", mtls.Disabled).StartSidecar()
	first := s.pods[0]
	conn := dial(t, web, first, "cart")
	stream := testbed.OpenStreamTo(t, conn, grpcService, first.Pod.Name)

	w.node.TakeOver(testbed.Program)
	checkReaches(t, "after the upgrade", conn, first.Pod.Name)
	checkReaches(t, "a new connection after the upgrade", dial(t, web, first, "cart"), first.Pod.Name)

	s.optIn(true)
	web.WaitRedirected(first.address())
	balanced := dial(t, web, first, "cart")
	testbed.WaitAnsweredBy(t, balanced, grpcService, s.readyNames()...)
	answered, stop := testbed.CallConstantly(t, balanced, grpcService)
	defer stop()

	w.node.TakeOver(released)
	testbed.WaitMoreCalls(t, answered)
	testbed.WaitAnsweredBy(t, balanced, grpcService, s.readyNames()...)
	web.WaitRedirected(first.address())
	testbed.WaitAnsweredBy(t, dial(t, web, first, "cart"), grpcService, s.readyNames()...)

	w.node.TakeOver(testbed.Program)
	testbed.WaitAnsweredBy(t, balanced, grpcService, s.readyNames()...)
	testbed.CheckStreamStays(t, stream, first.Pod.Name)
}

//go:build integration

package headless_test

import (
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/mtls"
)

func modeOf(p path) string {
	if p == encrypted {
		return mtls.Permissive // the control must reach the pods too
	}
	return mtls.Disabled
}

// startClients starts a client of each library for each target, and the same clients as controls.
func (w *world) startClients(p path, every time.Duration, targets ...string) (clients, controls []*client) {
	for _, l := range libraries {
		for _, target := range targets {
			clients = append(clients, w.startClient(l, p, target, every))
			controls = append(controls, w.startClient(l, direct, target, every))
		}
	}
	return clients, controls
}

// rollOut replaces each pod, sooner than a client would resolve the name again.
func (s *service) rollOut() {
	for _, old := range s.ready() {
		s.start(old.hostname, newAddress())
		s.terminate(old)
		time.Sleep(500 * time.Millisecond)
		old.Server.GracefulStop()
		s.remove(old)
		s.w.silence(old)
	}
}

func TestCallsThatNameTheServiceAreBalanced(t *testing.T) {
	for _, p := range []path{plaintext, encrypted} {
		t.Run(string(p), func(t *testing.T) {
			w := newWorld(t)
			s := w.newService("cart", modeOf(p), 2, true)
			clients, controls := w.startClients(p, 40*time.Millisecond, s.byName(), s.byName()+"#pick_first")
			outcomes := func(all []*client, from, to time.Time) (sum outcome) {
				sum.byPod = map[string]int{}
				for _, c := range all {
					o := c.between(from, to)
					sum.calls, sum.failed = sum.calls+o.calls, append(sum.failed, o.failed...)
					for pod, n := range o.byPod {
						sum.byPod[pod] += n
					}
				}
				return sum
			}

			added := s.scaleUp()
			from := time.Now()
			time.Sleep(10 * time.Second)
			to := time.Now()
			for _, c := range clients {
				if o := c.between(from, to); len(o.failed) > 0 || o.byPod[added.Pod.Name] < o.calls/5 {
					t.Errorf("after a scale-up, %s: %s", c, o)
				}
			}
			t.Logf("scale-up: %s\ncontrol: %s", outcomes(clients, from, to), outcomes(controls, from, to))

			failing := s.pods[0]
			failing.fails.Store(true)
			from = time.Now()
			time.Sleep(30 * time.Second)
			to = time.Now()
			failing.fails.Store(false)
			got, control := outcomes(clients, from, to), outcomes(controls, from, to)
			if len(got.failed) >= got.calls/100 || len(control.failed) < control.calls/10 {
				t.Error("a failing pod must cost under 1% of the calls, and the control a tenth")
			}
			t.Logf("failing pod: %s\ncontrol: %s", got, control)

			from = time.Now()
			s.rollOut()
			s.rollOut()
			w.node.TakeOver(w.node.AgentProgram)
			for _, c := range clients {
				c.waitAnsweredBy(s.readyNames()...)
			}
			to = time.Now()
			got, control = outcomes(clients, from, to), outcomes(controls, from, to)
			if len(got.failed) > 0 || len(control.failed) == 0 {
				t.Error("a quick rollout must fail no call, and some of the control")
			}
			t.Logf("quick rollouts: %s\ncontrol: %s", got, control)
		})
	}
}

// Envoy cannot refuse a call in a way that makes gRPC repeat it, so the call that finds the pod dead is lost. So are the
// calls that begin before its response brings the GOAWAY.
func TestClientThatDialsAddressesLeavesADeadPod(t *testing.T) {
	for _, p := range []path{plaintext, encrypted} {
		t.Run(string(p), func(t *testing.T) {
			w := newWorld(t)
			s := w.newService("cart", modeOf(p), 3, true)
			clients, controls := w.startClients(p, 40*time.Millisecond, s.byAddress())
			all := s.readyNames()
			// A pod that is back gets direct connections at first, which the agent resets at some later time.
			resets := make([]int, len(clients))
			check := func(event string, from time.Time, deaths int) {
				t.Helper()
				for i, c := range clients {
					got, control := c.since(from), controls[i].since(from)
					t.Logf("%s, %s: %d of %d calls failed (%d with the first), and %d of the control",
						event, c.worker.Name, len(got.failed), got.calls, got.failedTogether, len(control.failed))
					if p == plaintext {
						resets[i] += deaths * lostByAReset
					}
					excess := max(len(got.failed)-len(control.failed)-deaths*(1+got.failedTogether), 0)
					if excess > resets[i] {
						t.Errorf("%s, %s: %s", event, c, got)
					}
					resets[i] = max(resets[i]-excess, 0)
				}
			}
			for i, event := range []string{"killed", "stopped"} {
				dead, from := s.pods[i], time.Now()
				if event == "killed" {
					dead.Server.Stop()
				} else {
					dead.Server.GracefulStop()
				}
				time.Sleep(2 * time.Second)
				s.setReady(dead, false)
				time.Sleep(3 * time.Second)
				s.serve(dead)
				for _, c := range clients {
					c.waitAnsweredBy(all...)
				}
				check(event, from, 1)
			}

			leaving, from := s.pods[2], time.Now()
			s.terminate(leaving)
			time.Sleep(time.Second)
			leaving.Server.GracefulStop()
			s.remove(leaving)
			w.silence(leaving)
			time.Sleep(3 * time.Second)
			check("deleted", from, 0)
		})
	}
}

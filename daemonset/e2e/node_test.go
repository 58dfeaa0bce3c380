//go:build kind

package e2e_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/daemonset/e2e/internal/traffic"
)

const (
	// callTimeout is the deadline of calls.
	callTimeout = 10 * time.Second
	// failover is the time from the loss of a node until no further call fails.
	failover = 2 * time.Second
)

// fault holds the docker arguments that inject a fault into a node container and that undo it.
type fault struct{ begin, end []string }

// noNetwork drops all packets that a node sends or receives. With addresses it drops only those from and to them. The
// rules are in the network namespace of the node.
func noNetwork(node string, addresses ...string) fault {
	in, out := "iifname eth0", "oifname eth0"
	if len(addresses) > 0 {
		set := "{ " + strings.Join(addresses, ", ") + " }"
		in, out = "ip saddr "+set, "ip daddr "+set
	}
	return fault{
		begin: []string{
			"exec", node, "nft", "table inet cut { chain in { type filter hook prerouting priority raw; " + in +
				" drop; }; chain out { type filter hook postrouting priority 0; " + out + " drop; }; }",
		},
		end: []string{"exec", node, "nft", "delete table inet cut"},
	}
}

// nodeReady waits until a node is Ready or NotReady, as wanted.
func nodeReady(t *testing.T, node string, want bool) time.Duration {
	t.Helper()
	return eventually(t, waitTimeout, func() error {
		if got := nodes(t)[node]; got != want {
			return fmt.Errorf("%s: Ready is %v, want %v", node, got, want)
		}
		return nil
	})
}

// wait sleeps for a fixed time.
func wait(t *testing.T, d time.Duration) {
	t.Helper()
	start := time.Now()
	eventually(t, d+waitTimeout, func() error {
		if left := d - time.Since(start); left > 0 {
			return fmt.Errorf("%v left", left)
		}
		return nil
	})
}

// serversOn returns the pods of cart on a node.
func serversOn(t *testing.T, node string) map[string]bool {
	t.Helper()
	on := map[string]bool{}
	for _, p := range pods(t, shop, "app=cart") {
		if p.Spec.NodeName == node {
			on[p.Name] = true
		}
	}
	if len(on) == 0 {
		t.Fatalf("no server runs on %s", node)
	}
	return on
}

// loseWorker makes a worker unreachable until Kubernetes marks it NotReady, then restores it. Callers on other nodes
// keep running. They must fare no worse than the control, and [checkFailover] must hold.
func loseWorker(t *testing.T, name, node string, f fault, allowed int) {
	t.Helper()
	waitPods(t, "app=cart", 3)
	waitCalling(t, callers)
	gone := serversOn(t, node)
	control := watchControl(t, everyCartPod)
	w := watch(t, callers)
	t.Cleanup(func() { _, _ = run(cleanup(t), "", "docker", f.end...) })
	docker(t, f.begin...)
	lost := time.Now()
	nodeReady(t, node, false)
	notReady := time.Since(lost)
	waitConsistent(t)
	wait(t, callTimeout)
	docker(t, f.end...)
	nodeReady(t, node, true)
	agentsReady(t)
	waitPods(t, "app=cart", 3)
	waitCalling(t, callers)
	took := time.Since(w.start)
	r := w.end(t, node)

	checkNoWorse(t, traffic.Compare, name, r, control.end(t, node))
	checkFailover(t, r, lost, allowed)
	recordScenario(t, name, r, gone, took, fmt.Sprintf("%s; NotReady after %.0f s", describeFailures(r, gone, lost), notReady.Seconds()))
}

// checkFailover fails the test if a call failed that began later than [failover] after the loss of a node, or if more calls
// of one caller failed than allowed. These guarantees hold regardless of the control.
// Streams that were opened before the failover count no further.
func checkFailover(t *testing.T, r *traffic.Report, lost time.Time, allowed int) {
	t.Helper()
	for _, l := range r.Failed {
		if began := l.Began.Sub(lost); began > failover {
			t.Errorf("a call failed that began %.1f s after the loss, want at most %v: %+v", began.Seconds(), failover, l)
		}
		if l.Code == "DeadlineExceeded" {
			t.Errorf("a call waited for its deadline: %+v", l)
		}
	}
	for caller, n := range r.FailedByCaller() {
		if n > allowed {
			t.Errorf("%d calls of %s failed, at most %d may", n, caller, allowed)
		}
	}
	r.Cut = slices.DeleteFunc(r.Cut, func(l traffic.Line) bool { return l.Server == "" && l.Began.Sub(lost) <= failover })
}

// describeFailures summarizes the timing of failed calls that were in flight to an unreachable node.
func describeFailures(r *traffic.Report, gone map[string]bool, lost time.Time) string {
	var last, longest, stream time.Duration
	for _, l := range r.Failed {
		last, longest = max(last, l.Began.Sub(lost)), max(longest, l.Took())
	}
	for _, l := range r.Cut {
		if gone[l.Server] {
			stream = max(stream, l.Time.Sub(lost))
		}
	}
	return fmt.Sprintf("the last call that failed began %.1f s after the loss; calls failed within %.1f s, streams %.1f s after the loss",
		last.Seconds(), longest.Seconds(), stream.Seconds())
}

// A call in flight when a node is lost may already have run there, so it fails instead of being retried.
const inFlight = 1

func TestStoppedWorker(t *testing.T) {
	install(t)
	node := workers(t)[1]
	loseWorker(t, "docker stop and start of a worker", node, fault{[]string{"stop", node}, []string{"start", node}}, inFlight)
}

// The kernel of a paused node still accepts connections.
func TestPausedWorker(t *testing.T) {
	install(t)
	node := workers(t)[1]
	loseWorker(t, "docker pause of a worker", node, fault{[]string{"pause", node}, []string{"unpause", node}}, inFlight)
}

func TestWorkerWithoutNetwork(t *testing.T) {
	install(t)
	node := workers(t)[1]
	loseWorker(t, "all packets of a worker dropped", node, noNetwork(node), inFlight)
}

// Keepalive pings do not affect failover. No call fails if calls are safe to retry.
func TestPausedWorkerIsFoundByPings(t *testing.T) {
	install(t)
	node := workers(t)[1]
	pause := fault{[]string{"pause", node}, []string{"unpause", node}}
	for _, test := range []struct {
		name    string
		retryOn string // JSON
		allowed int
	}{
		{"pings every 2 s", "null", inFlight},
		{"pings every 2 s, calls may run twice", `"connect-failure,refused-stream,reset-before-request,reset"`, 0},
	} {
		t.Run(test.name, func(t *testing.T) {
			annotateCart(t, kube.KeepaliveAnnotation, `"2s"`)
			annotateCart(t, kube.RetryOnAnnotation, test.retryOn)
			rolledOut(t, shop, "deployment/cart")
			loseWorker(t, "docker pause of a worker, "+test.name, node, pause, test.allowed)
		})
	}
}

// annotateCart sets an annotation of the pods of cart for the time of the test. The value is JSON.
func annotateCart(t *testing.T, annotation, value string) {
	t.Helper()
	patch := func(value string) []string {
		return []string{
			"-n", shop, "patch", "deployment", "cart", "-p",
			fmt.Sprintf(`{"spec":{"template":{"metadata":{"annotations":{%q:%s}}}}}`, annotation, value),
		}
	}
	t.Cleanup(func() {
		// The next test must not start during the rollout.
		finish := []string{"-n", shop, "rollout", "status", "deployment/cart", "--timeout", waitTimeout.String()}
		for _, args := range [][]string{patch("null"), finish} {
			if _, err := run(cleanup(t), "", "kubectl", args...); err != nil {
				t.Error(err)
			}
		}
	})
	kubectl(t, patch(value)...)
}

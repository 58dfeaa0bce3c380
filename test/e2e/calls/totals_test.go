//go:build integration

package calls_test

import (
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// startAgent starts an agent that keeps its state in the directory of the node, and waits until it is ready.
func (s *shop) startAgent(args ...string) *testbed.Agent {
	s.T.Helper()
	return s.StartRedirectingAgent(append([]string{"--state-dir", s.state}, args...)...)
}

// callDuring runs f while the callers make at least n calls of all kinds that a server ends.
func (s *shop) callDuring(callers []*caller, n int, f func()) {
	s.T.Helper()
	before := s.expected.made()
	var ended atomic.Bool
	var running sync.WaitGroup
	defer running.Wait()
	for _, c := range callers {
		running.Go(func() { c.callEach(func() bool { return ended.Load() && s.expected.made() >= before+n }) })
	}
	rig.Eventually(s.T, testbed.Timeout, func() error {
		if made := s.expected.made(); made < before+n/4 {
			return fmt.Errorf("%d calls were made", made-before)
		}
		return nil
	})
	f()
	ended.Store(true)
}

// Two workloads make 10,000 calls with all possible outcomes. Each is counted once, with its status and serving
// revision, while agents are restarted, killed and replaced, and sidecars are restarted.
func TestEachCallCountsOnceOverRestarts(t *testing.T) {
	s := newShop(t)
	callers := []*caller{s.addCaller("web-1-a", "10.77.6.1"), s.addCaller("app-1-a", "10.77.6.2")}
	last := func() {
		for _, c := range callers {
			c.call(c.conns[0], "/shop.v1.Cart/Say", codes.OK)
		}
	}
	a := s.startAgent()
	for _, c := range callers {
		c.connect()
	}
	first := s.expected.waitReported(t, a, last)
	if len(first.Gaps) != 0 {
		t.Errorf("the first agent reports gaps: %v", first.Gaps)
	}

	s.callDuring(callers, 2000, func() {
		for _, c := range callers {
			c.failWithoutServer()
		}
	})
	s.expected.waitReported(t, a, last)

	for _, end := range []struct {
		name string
		stop func(*testbed.Agent)
	}{{"stopped", (*testbed.Agent).Stop}, {"killed", (*testbed.Agent).Kill}} {
		var away callstats.Gap
		s.callDuring(callers, 2000, func() {
			away.From = time.Now()
			end.stop(a)
			// An agent reports no gap shorter than 0.4s, and can restart faster than that.
			for stopped := time.Now(); time.Since(stopped) < 500*time.Millisecond; {
				last()
			}
			a = s.startAgent()
			away.To = time.Now()
		})
		r := s.expected.waitReported(t, a, last)
		if !r.Since.Equal(first.Since) {
			t.Errorf("an agent was %s: totals begin at %v, before that at %v", end.name, r.Since, first.Since)
		}
		if !hasGap(r, away) {
			t.Errorf("an agent was %s: no gap is reported within %v, but %v", end.name, away, r.Gaps)
		}
	}

	s.callDuring(callers, 2000, func() {
		next := s.startAgent("--takeover")
		a.Stop()
		a = next
	})
	s.expected.waitReported(t, a, last)

	callers[0].Envoy.Stop()
	callers[0].startSidecar()
	s.callDuring(callers, 2000, func() {})
	s.expected.waitReported(t, a, last)
	if made := s.expected.made(); made < 10_000 {
		t.Errorf("%d calls were made", made)
	}
}

// hasGap reports whether a report names a gap that overlaps with the time.
func hasGap(r callstats.Report, away callstats.Gap) bool {
	for _, g := range r.Gaps {
		if g.From.Before(away.To) && g.To.After(away.From) {
			return true
		}
	}
	return false
}

// failWithoutServer makes calls that no server ends, and calls that are not gRPC.
func (c *caller) failWithoutServer() {
	http1 := c.httpClient()
	gone := c.Dial("10.96.0.12:80", "gone.prod.svc:80")
	dialled := fmt.Sprintf("127.0.0.1:%d", c.EgressPort)
	// Deadlines must not pass while the sidecar fetches a cluster and connects: no pod is chosen then.
	c.call(c.stock, "/shop.v1.Stock/Say", codes.OK)
	c.request(http1, dialled, "page:80", http.StatusOK)
	var callers sync.WaitGroup
	defer callers.Wait()
	for range 10 {
		callers.Go(func() {
			c.passDeadline()
			c.timeOut()
			c.expect("", "shop.v1.Gone/Say", gone, codes.Unavailable)                   // refused
			c.expect("stock-1", "shop.v1.Stock/Invented", c.stock, codes.Unimplemented) // by the server
			c.expect("", "shop.v1.Nothing/Say", c.conns[2], codes.Unimplemented)        // by the agent
			for _, code := range []int{http.StatusOK, http.StatusNotFound, http.StatusServiceUnavailable} {
				c.request(http1, "10.96.0.13:80", "anything", code) // redirected
				c.request(http1, dialled, "page:80", code)
			}
		})
	}
}

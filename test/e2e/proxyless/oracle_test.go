//go:build integration

package proxyless_test

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"testing"
	"time"
)

// sigmas is by how many standard deviations random picks may miss a share.
const sigmas = 4.5

// Calls that exceed shortDeadline stall their client. A proxyless client may be stalled for extraStall longer than its control.
const shortDeadline, extraStall = 300 * time.Millisecond, 3 * time.Second

// failures returns the calls that failed, and the streams that ended although their pod was still there.
func (c *caller) failures() []result {
	failed := slices.DeleteFunc(slices.Clone(c.calls), result.isExpected)
	for _, end := range c.streamEnds {
		if stoppedIn, ok := c.service.stoppedIn[end.streamTo]; !ok || end.step < stoppedIn {
			failed = append(failed, end)
		}
	}
	return failed
}

func checkCalls(t *testing.T, callers pair[*caller]) {
	controlFailures, reported := callers.control.failures(), 0
	for _, f := range callers.proxyless.failures() {
		isSame := func(other result) bool { return other.step == f.step && other.Code == f.Code }
		text := fmt.Sprintf("step %d: %q call: %s %s", f.step, f.kind, f.Code, f.Text)
		if i := slices.IndexFunc(controlFailures, isSame); i >= 0 {
			controlFailures = slices.Delete(controlFailures, i, i+1)
			t.Logf("the control failed too: %s", text)
		} else if name := exceptionFor(callers.proxyless.service.history, f); name != "" {
			t.Logf("exception (%s): %s", name, text)
		} else if reported++; reported <= 5 {
			t.Error(text)
		}
	}
	for _, f := range controlFailures[:min(len(controlFailures), 5)] {
		t.Logf("only the control failed: step %d: %s %s", f.step, f.Code, f.Text)
	}
}

// stalled describes the calls that would have missed a short deadline, after the client's start, and adds up their time.
func (c *caller) stalled() (total time.Duration, calls []string) {
	for _, r := range c.calls {
		if r.step > 0 && r.took > shortDeadline && !c.service.mayWaitForRing(r.step) && !c.service.ringHasDeadPod(r.step) {
			total += r.took
			calls = append(calls, fmt.Sprintf("%v in step %d", r.took.Round(time.Millisecond), r.step))
		}
	}
	if c.service.isBatch {
		total /= time.Duration(len(c.service.sequence))
	}
	return total, calls
}

func checkStalls(t *testing.T, callers pair[*caller]) {
	stalled, calls := callers.proxyless.stalled()
	control, _ := callers.control.stalled()
	noise := control // a control stalls only if the machine is overloaded, which then stalls any client by chance
	if stalled > control+noise+extraStall {
		t.Errorf("the proxyless client was stalled for %v, and the control for %v: %q", stalled, control, calls)
	}
}

// finalCalls returns the last calls that reached a pod.
func (c *caller) finalCalls() []result {
	last := slices.Clone(c.calls[len(c.calls)-finalCalls:])
	return slices.DeleteFunc(last, func(r result) bool { return !r.isExpected() })
}

func checkPlacement(t *testing.T, callers pair[*caller]) {
	s := callers.proxyless.service
	calls, err := s.withoutCanary(callers.proxyless.finalCalls())
	if err != nil {
		t.Error(err)
	}
	switch s.current.balancer {
	case hashed:
		err = checkSticky(calls, func(r result) int { return r.user })
	case affinity:
		err = checkSticky(calls, func(result) int { return 0 })
	default:
		err = s.checkShares(calls)
		if control := s.checkShares(callers.control.finalCalls()); control != nil {
			t.Logf("the control is uneven: %v; the proxyless client: %v", control, err)
			return
		}
	}
	if err != nil && s.mayIgnoreRing() {
		t.Logf("exception (grpc-java 1.68 ignores a new ring): %v", err)
		err = s.checkShares(calls)
		if s.streams > 0 { // the previous policy can be least request
			err = nil
		}
	}
	if err != nil {
		t.Error(err)
	}
}

// withoutCanary removes the calls that reached the canary. It returns an error if the route promises others.
func (s *service) withoutCanary(calls []result) (others []result, err error) {
	for _, r := range calls {
		isCanary := s.canary != nil && r.Text == s.canary.Name
		if !isCanary {
			others = append(others, r)
		}
		wantsCanary := s.current.route == headerRoute && r.user == 0
		if s.current.route != splitRoute && isCanary != wantsCanary {
			err = fmt.Errorf("with %s, user %d reached %s", s.current.route, r.user, r.Text)
		}
	}
	if mean, margin := expect(len(calls), 0.75); s.current.route == splitRoute && math.Abs(float64(len(others))-mean) > margin {
		err = fmt.Errorf("the backend with three quarters of the weight got %d of %d calls", len(others), len(calls))
	}
	return others, err
}

// expect returns the mean of a share of n random picks, and by how much chance can miss it.
func expect(n int, share float64) (mean, margin float64) {
	return float64(n) * share, sigmas * math.Sqrt(float64(n)*share*(1-share))
}

// checkShares checks that the ready pods have even shares of their calls.
func (s *service) checkShares(calls []result) (err error) {
	counts, total := map[string]int{}, 0
	for _, r := range calls {
		counts[r.Text]++
	}
	for _, p := range s.serving() {
		total += counts[p.Name]
	}
	for _, p := range s.serving() {
		if mean, margin := expect(total, 1/float64(len(s.serving()))); math.Abs(float64(counts[p.Name])-mean) > margin {
			err = errors.Join(err, fmt.Errorf("%s has no even share of %v", p.Name, counts))
		}
	}
	return err
}

// checkSticky checks that all calls with the same key reached one pod.
func checkSticky(calls []result, keyOf func(result) int) error {
	pods := map[int]string{}
	var moves []string
	for i, r := range calls {
		if pod, ok := pods[keyOf(r)]; ok && pod != r.Text {
			moves = append(moves, fmt.Sprintf("call %d of user %d from %s to %s", i, r.user, pod, r.Text))
		}
		pods[keyOf(r)] = r.Text
	}
	if len(moves) > 0 {
		return fmt.Errorf("%d calls moved to another pod: %q", len(moves), moves[:min(len(moves), 5)])
	}
	return nil
}

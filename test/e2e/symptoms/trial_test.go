//go:build integration

package symptoms_test

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

const (
	// silentTime is how long a fault that harms no call must raise no warning.
	silentTime = 30 * time.Second
	// workingTime is how long the application works before the fault.
	workingTime = 6 * time.Second
	// namingTimeout allows for an overloaded machine, and for TCP's timeouts. The test logs the time that it took.
	namingTimeout = 70 * time.Second
	// clearingTime is how long a problem may outlast its repair.
	clearingTime = 90 * time.Second
	// lastingTime is how long a harmful fault stays. By then, what was recorded at its start has aged out, and a client
	// that cannot connect rarely tries.
	lastingTime = 80 * time.Second
	// maxReconnectDelay is gRPC's longest backoff.
	maxReconnectDelay = 2 * time.Minute
	checkPause        = 6 * time.Second
	// minHarmedCalls is the number of failed calls that must be reported. Fewer may be, but need not.
	minHarmedCalls = 5
)

// trial is one fault on one path.
type trial struct {
	fault
	path path
}

func (tr trial) String() string { return tr.name + "/" + string(tr.path) }

type outcome struct {
	IsHarmful bool // the client's calls failed
	IsNamed   bool // the first screen of check had the true cause
}

func (tr trial) run(t *testing.T, o *outcome) {
	working, broken := newSpec(tr.path), newSpec(tr.path)
	if tr.prepare != nil {
		tr.prepare(working)
		tr.prepare(broken)
	}
	tr.plant(broken)

	w := newWorld(t)
	w.apply(working)
	w.waitForSuccess(tr.path, 2*testbed.Timeout)
	time.Sleep(workingTime)
	must(t, w.check().annotate(tr.checkHealthy))

	began := time.Now()
	w.apply(broken)
	tr.watchFault(w, began, o)
	if o.IsHarmful && o.IsNamed {
		time.Sleep(lastingTime - time.Since(began))
		tr.checkStillNamed(w, o)
	}

	w.apply(working)
	repaired := time.Now()
	tr.waitUntilCleared(w, repaired)
	w.waitForSuccess(tr.path, maxReconnectDelay)
}

// waitForSuccess waits until several calls in a row have succeeded on a path.
func (w *world) waitForSuccess(p path, timeout time.Duration) {
	start := time.Now()
	mayBeDirect := p == proxyless || p == plain
	rig.Eventually(w.T, timeout, func() error {
		const want = 3
		recent := w.tally.startedAfter(start).last(want)
		isDirect := slices.ContainsFunc(recent, func(r result) bool { return r.IsDirect })
		if len(recent) < want || len(recent.failed()) > 0 || isDirect && !mayBeDirect {
			return fmt.Errorf("the application does not work; its last calls are %+v", recent)
		}
		return nil
	})
}

// watchFault runs check until it has named a harmful fault, or has been silent about a harmless one for long enough.
// began is when the test began to plant the fault.
func (tr trial) watchFault(w *world, began time.Time, o *outcome) {
	t := w.T
	planted := time.Now()
	for {
		time.Sleep(checkPause)
		screen := w.check()
		elapsed := screen.start.Sub(planted).Round(time.Second)
		calls := w.tally.startedAfter(planted)
		failed := calls.failed()
		o.IsHarmful = len(failed) >= minHarmedCalls
		summary := fmt.Sprintf("after %v, %d of %d calls have failed%s", elapsed, len(failed), len(calls), describeLast(failed))

		if !o.IsHarmful && !tr.isAlwaysReported {
			isUnharmed := len(w.tally.startedAfter(began).failed()) == 0
			if isUnharmed && !screen.isOK() {
				t.Errorf("false alarm: %s:\n%s", summary, screen.text)
				return
			}
			if elapsed >= silentTime {
				t.Logf("harmless: %s:\n%s", summary, screen.text)
				return
			}
			continue
		}

		err := tr.checkNamed(screen)
		o.IsNamed = err == nil
		if err != nil && elapsed < namingTimeout {
			continue
		}
		t.Logf("%s:\n%s", summary, screen.text)
		tr.judge(t, err)
		if o.IsHarmful && !screen.isOK() {
			w.checkOtherViews(screen, tr.isExcepted(errOnlyInCheck))
		}
		return
	}
}

// checkStillNamed fails the test if check has stopped naming a fault although calls still fail.
func (tr trial) checkStillNamed(w *world, o *outcome) {
	const recently = 20 * time.Second
	screen := w.check()
	failed := w.tally.endedBetween(screen.start.Add(-recently), screen.start).failed()
	if len(failed) < minHarmedCalls {
		return
	}
	if err := screen.annotate(tr.checkNamed); err != nil {
		o.IsNamed = false
		w.T.Errorf("after %v, calls still fail%s: %v", lastingTime, describeLast(failed), err)
	}
}

func describeLast(failed results) string {
	if len(failed) == 0 {
		return ""
	}
	return ", the last with " + failed[len(failed)-1].Error
}

var (
	errIsOK        = errors.New("check says OK")
	errNoCause     = errors.New("the first screen lacks the cause")
	errHasNote     = errors.New("check has a note about the healthy application")
	errOnlyInCheck = errors.New("top and the map show no problem")
)

// parties matches the caller or the Service.
var parties = regexp.MustCompile(`(?i)\b(web|carts?)\b`)

// checkNamed returns an error unless the first screen of check names the fault.
func (tr trial) checkNamed(s screen) error {
	if s.isOK() && !tr.isNote {
		return errIsOK
	}
	first := s.firstScreen()
	if !tr.isOfInstallation && !parties.MatchString(first) {
		return errors.New("the first screen names neither the caller nor the Service")
	}
	if !regexp.MustCompile("(?i)" + tr.cause).MatchString(first) {
		return fmt.Errorf("%w %s", errNoCause, tr.cause)
	}
	return nil
}

// judge fails the test unless the result of checkNamed is the expected one. An exception must still be needed.
func (tr trial) judge(t *testing.T, err error) {
	e := tr.exception()
	switch {
	case e == nil || tr.isExcepted(errOnlyInCheck):
		if err != nil {
			t.Error(err)
		}
	case errors.Is(err, e.want):
		t.Logf("exception: %v, because %s", e.want, e.because)
	default:
		t.Errorf("the exception is outdated: the result is %v", err)
	}
}

// exception returns the trial's exception, or nil.
func (tr trial) exception() *exception {
	for i, e := range exceptions {
		if e.fault == tr.name && slices.Contains(e.paths, tr.path) {
			return &exceptions[i]
		}
	}
	return nil
}

func (tr trial) isExcepted(want error) bool {
	e := tr.exception()
	return e != nil && errors.Is(e.want, want)
}

func (tr trial) checkHealthy(s screen) error {
	if !s.isOK() || s.lines() > 1 && !tr.isExcepted(errHasNote) {
		return errors.New("check of a healthy application must print one line that starts with OK")
	}
	return nil
}

// waitUntilCleared waits until check has nothing left to say.
func (tr trial) waitUntilCleared(w *world, repaired time.Time) {
	for {
		screen := w.check()
		elapsed := screen.start.Sub(repaired)
		err := screen.annotate(tr.checkHealthy)
		if err == nil {
			w.T.Logf("cleared %v after the repair", elapsed.Round(time.Second))
			return
		}
		if elapsed >= clearingTime {
			w.T.Errorf("%v after the repair: %v", elapsed.Round(time.Second), err)
			return
		}
		// Call metrics cover a minute, so earlier checks would only cost CPU time.
		time.Sleep(max(checkPause, time.Minute+checkPause-time.Since(repaired)))
	}
}

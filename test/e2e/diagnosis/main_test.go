//go:build integration

// Package diagnosis_test checks that the views agree on each problem of the catalog. It causes most problems, and feeds
// the rest to the commands as prepared data; those rows of the table say why in fedBecause.
package diagnosis_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestMain(m *testing.M) { testbed.Main(m) }

// row is one way to cause a problem.
type row struct {
	kind    *diagnosis.Kind
	variant string // distinguishes the rows of one kind
	// views must name the problem. All others must not.
	views []*view
	// start returns a healthy scene.
	start func(*testing.T) *scene
	// fedBecause is set if the row feeds a fact to the commands instead of causing it.
	fedBecause string

	isCommon  bool // the row is part of the gate
	isPartial bool // only some calls fail, so the problem is a warning
	// runsAlone is set if start moves this process into a cgroup, where other rows must not start processes.
	runsAlone bool
	// agesOut is set if the problem outlasts its remedy, because call metrics cover a minute.
	agesOut bool
}

// scene is a running system in which a problem can be caused.
type scene struct {
	target
	// cause causes the problem, and remedy follows the printed advice.
	cause, remedy func()
	// says must be in the output of every view that describes the problem.
	says []string
	// omits must be in the output of no view while the problem lasts.
	omits []string
	// spares are healthy controls, which the problem's description must not name.
	spares []string
}

func TestEveryKindHasARow(t *testing.T) {
	for _, kind := range diagnosis.Catalog {
		if !slices.ContainsFunc(table, func(r row) bool { return r.kind == kind && len(r.views) > 0 }) {
			t.Errorf("no row causes %s and expects it in a view", kind.Code)
		}
	}
}

func TestViewsAgreeOnCommonProblems(t *testing.T) {
	runRows(t, slices.DeleteFunc(slices.Clone(table), func(r row) bool { return !r.isCommon }))
}

func TestViewsAgreeOnOtherProblems(t *testing.T) {
	runRows(t, slices.DeleteFunc(slices.Clone(table), func(r row) bool { return r.isCommon }))
}

// maxActiveRows does not count the rows that wait for metrics to age out, as the limit of [testing.T.Parallel] would.
const maxActiveRows = 3

// runRows runs rows concurrently. Those that age out start first.
func runRows(t *testing.T, rows []row) {
	slots := semaphore.NewWeighted(maxActiveRows)
	var running sync.WaitGroup
	defer running.Wait()
	for _, agesOut := range []bool{true, false} {
		for _, r := range rows {
			if r.agesOut != agesOut {
				continue
			}
			weight := int64(1)
			if r.runsAlone {
				weight = maxActiveRows
			}
			must(t, slots.Acquire(t.Context(), weight))
			idle := func(d time.Duration) {
				slots.Release(weight)
				time.Sleep(d)
				_ = slots.Acquire(t.Context(), weight) // the context outlasts all rows
			}
			running.Go(func() {
				defer slots.Release(weight)
				t.Run(strings.TrimSpace(r.kind.Code+" "+r.variant), func(t *testing.T) { r.run(t, idle) })
			})
		}
	}
}

// run checks the views before the cause, after the cause, and after the remedy. idle lets other rows run for a while.
func (r row) run(t *testing.T, idle func(time.Duration)) {
	if r.fedBecause != "" {
		t.Log("the fact is fed, because", r.fedBecause)
	}
	s := r.start(t)
	s.startMap(t)
	for _, v := range allViews {
		r.waitSilent(t, s, v, "before the cause")
	}

	s.cause()
	s.startMap(t)
	for _, v := range r.views {
		var seen sighting
		rig.Eventually(t, testbed.Timeout, func() error {
			seen = v.look(t, &s.target, r.kind)
			return seen.annotate(v, "after the cause", r.checkNamed(s, v, seen))
		})
		t.Logf("%s:\n%s", v.name, seen.output)
	}
	for _, v := range allViews {
		if !slices.Contains(r.views, v) {
			r.waitSilent(t, s, v, "after the cause")
		}
	}

	s.remedy()
	if r.agesOut {
		idle(time.Minute)
	}
	s.startMap(t)
	for _, v := range allViews {
		if v != events { // Events remain for an hour
			r.waitSilent(t, s, v, "after the remedy")
		}
	}
}

// checkNamed returns an error unless a view has named the problem as the catalog describes it.
func (r row) checkNamed(s *scene, v *view, seen sighting) error {
	if seen.err != nil {
		return seen.err
	}
	if len(seen.severities) == 0 {
		return fmt.Errorf("%s is not named", r.kind.Code)
	}
	severity := r.kind.Severity
	if r.isPartial {
		severity = diagnosis.Warning
	}
	if !slices.Contains(seen.severities, severity) {
		return fmt.Errorf("%s is shown as %s, want %s", r.kind.Code, seen.severities, severity)
	}
	isJudged := v != status || !r.kind.IsOfApplication
	if v.judges && seen.failed != (isJudged && severity == diagnosis.Failure) {
		return fmt.Errorf("the command failed: %t, for a %s", seen.failed, severity)
	}
	for _, text := range s.says {
		if !strings.Contains(unwrap(seen.description), text) {
			return fmt.Errorf("%s is described without %q", r.kind.Code, text)
		}
	}
	for _, text := range s.spares {
		if strings.Contains(unwrap(seen.description), text) {
			return fmt.Errorf("%s names the healthy %s", r.kind.Code, text)
		}
	}
	for _, text := range s.omits {
		if strings.Contains(unwrap(seen.output), text) {
			return fmt.Errorf("the output contains %q", text)
		}
	}
	return nil
}

// waitSilent waits until a view does not name the problem, and passes if it judges.
func (r row) waitSilent(t *testing.T, s *scene, v *view, when string) {
	t.Helper()
	rig.Eventually(t, testbed.Timeout, func() error {
		seen := v.look(t, &s.target, r.kind)
		err := seen.err
		if len(seen.severities) > 0 {
			err = fmt.Errorf("%s is named", r.kind.Code)
		} else if v.judges && seen.failed {
			err = errors.New("the command failed")
		}
		return seen.annotate(v, when, err)
	})
}

func unwrap(text string) string { return strings.Join(strings.Fields(text), " ") }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

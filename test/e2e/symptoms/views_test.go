//go:build integration

package symptoms_test

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// screenLines is the height of a small terminal.
const screenLines = 24

// screen is the output of a command.
type screen struct {
	command    string
	text       string
	start, end time.Time
}

// run runs a command as a user of the cluster would.
func (w *world) run(command string, more ...string) screen {
	s := screen{command: command, start: time.Now()}
	args := slices.Concat(strings.Fields(command), more, []string{"--kubeconfig", w.API.Kubeconfig})
	stdout, stderr, _ := testbed.RunCommand(w.T, args...)
	s.text = stdout + stderr
	s.end = time.Now()
	return s
}

// check runs "fingerpost check" on a workstation, which has no agent.
func (w *world) check() screen {
	noSocket := filepath.Join(filepath.Dir(w.AdminSocket), "none")
	return w.run("check", "--ads-socket", noSocket, "--admin-socket", noSocket)
}

func (s screen) isOK() bool { return strings.HasPrefix(s.text, "OK: ") }
func (s screen) lines() int { return strings.Count(s.text, "\n") }

// firstScreen returns the first lines, unwrapped.
func (s screen) firstScreen() string {
	lines := strings.Split(s.text, "\n")
	return unwrap(strings.Join(lines[:min(len(lines), screenLines)], " "))
}

func unwrap(text string) string { return strings.Join(strings.Fields(text), " ") }

// annotate applies a check, and adds the output to its error.
func (s screen) annotate(check func(screen) error) error {
	if err := check(s); err != nil {
		return fmt.Errorf("%s: %w:\n%s", s.command, err, s.text)
	}
	return nil
}

// problemLine matches a warning or a failure below a table.
var problemLine = regexp.MustCompile(`(?m)^(warning|failure)\[`)

// failedRow matches the title of a failure in the output of check.
var failedRow = regexp.MustCompile(`(?m)^! failed +(\S+)`)

// hasFailureOfObjects reports whether check has found a failure other than in calls and connections.
func (s screen) hasFailureOfObjects() bool {
	return slices.ContainsFunc(failedRow.FindAllStringSubmatch(s.text, -1), func(match []string) bool {
		return !diagnosis.Problem{Code: match[1]}.Is(diagnosis.CallsFailing, diagnosis.ConnectionsFailing,
			diagnosis.PlaintextRejected, diagnosis.TargetUnknown, diagnosis.WireIncompatible)
	})
}

// checkOtherViews compares the other views with check, and the counts of all with the client's.
func (w *world) checkOtherViews(check screen, isOnlyInCheck bool) {
	top := w.run("top -n shop")
	// Only check reads Kubernetes objects, which can show a fault before any call is reported.
	isInCalls := !check.hasFailureOfObjects() && !isOnlyInCheck
	for range 4 {
		if isInCalls && !problemLine.MatchString(top.text) {
			time.Sleep(checkPause)
			top = w.run("top -n shop")
		}
	}
	for _, s := range []screen{check, top, w.run("calls -n shop"), w.run("explain workload -n shop cart")} {
		if err := s.annotate(w.checkCounts); err != nil {
			w.T.Error(err)
		}
	}
	if !isInCalls {
		return
	}
	if !problemLine.MatchString(top.text) {
		w.T.Errorf("top shows no problem:\n%s", top.text)
	}
	w.checkMap()
}

var failedCount = regexp.MustCompile(`\b(\d+) of (\d+) calls?\b`)

// checkCounts compares each phrase "N of M calls" with the client's calls. Commands count the last minute, but clients
// report every few seconds, so the client's records give a range. Calls that found no connection reached nothing that
// could count them.
func (w *world) checkCounts(s screen) error {
	const lag = 15 * time.Second
	least := w.tally.endedBetween(s.end.Add(lag-time.Minute), s.start.Add(-lag)).sent()
	most := w.tally.endedBetween(s.start.Add(-lag-time.Minute), time.Now())
	for _, match := range failedCount.FindAllStringSubmatch(unwrap(s.text), -1) {
		failed, _ := strconv.Atoi(match[1])
		total, _ := strconv.Atoi(match[2])
		// A connection to an unmarked port passes the sidecar at first, so totals have no lower bound.
		// A worker's last call on a closing connection may not have arrived.
		if failed+w.applied.client.Workers < len(least.failed()) || failed > len(most.failed()) || total > len(most) {
			return fmt.Errorf("it says %q, but %d to %d of the client's at most %d calls failed",
				match[0], len(least.failed()), len(most.failed()), len(most))
		}
	}
	return nil
}

// checkMap fails the test if the map would say "No problems".
func (w *world) checkMap() {
	var overview struct {
		Warnings []struct{ Severity diagnosis.Severity }
		Demoted  []struct{}
		Edges    []struct {
			Failing     bool
			Connections []struct{ Failing bool }
		}
	}
	must(w.T, testbed.StartUI(w.T, nil, "--kubeconfig", w.API.Kubeconfig).Get(w.T, "calls", &overview))
	hasProblem := len(overview.Demoted) > 0
	for _, p := range overview.Warnings {
		hasProblem = hasProblem || p.Severity != diagnosis.Note
	}
	for _, e := range overview.Edges {
		hasProblem = hasProblem || e.Failing
		for _, c := range e.Connections {
			hasProblem = hasProblem || c.Failing
		}
	}
	if !hasProblem {
		w.T.Errorf("the map shows no problem: %+v", overview)
	}
}

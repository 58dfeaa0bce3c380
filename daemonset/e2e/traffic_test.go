//go:build kind

package e2e_test

import (
	"bufio"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"
)

// line is a line that the workload writes; see package workload.
type line struct {
	Time    time.Time `json:"time"`
	Kind    string    `json:"kind"`
	Code    string    `json:"code"`
	Message string    `json:"message"`
	Service string    `json:"service"`
	Server  string    `json:"server"`
	Millis  int64     `json:"ms"`
	// Pod is the pod that has written the line. It is not in the line itself.
	Pod   string `json:"-"`
	Tally *struct {
		Unary    int64                       `json:"unary"`
		Failed   int64                       `json:"failed"`
		Messages int64                       `json:"messages"`
		Open     int64                       `json:"open"`
		Slowest  int64                       `json:"slowest_ms"`
		Answered map[string][]string         `json:"answered"`
		Answers  map[string]map[string]int64 `json:"answers"`
	} `json:"tally"`
}

// began returns when a failed call began.
func (l line) began() time.Time { return l.Time.Add(-time.Duration(l.Millis) * time.Millisecond) }

// logs returns the lines of a container since a time.
func logs(t testing.TB, namespace, pod, container string, since time.Time) ([]line, error) {
	text, err := tryKubectl(t, "-n", namespace, "logs", pod, "-c", container, "--since-time", since.UTC().Format(time.RFC3339))
	if err != nil {
		return nil, err
	}
	var lines []line
	for s := bufio.NewScanner(strings.NewReader(text)); s.Scan(); {
		var l line
		if err := json.Unmarshal(s.Bytes(), &l); err == nil && l.Time.After(since) {
			l.Pod = pod
			lines = append(lines, l)
		}
	}
	return lines, nil
}

// report has the results of the callers during a scenario.
type report struct {
	calls, messages int64
	slowest         time.Duration // of the answered calls
	failed, cut     []line
	start           time.Time
}

// scenario is a period whose calls are counted.
type scenario struct {
	namespace, label string
	exclude          map[string]bool // pods whose callers do not count
	start            time.Time
}

// watch begins a scenario with the callers of the shop that have the label. Their calls must succeed already.
func watch(t testing.TB, label string) *scenario {
	t.Helper()
	return watchIn(shop, label)
}

// watchIn is [watch] for another namespace.
func watchIn(namespace, label string) *scenario {
	// The nodes have the clock of the host.
	return &scenario{namespace: namespace, label: label, start: time.Now(), exclude: map[string]bool{}}
}

// end ends the scenario and returns its report. It does not wait for calls in flight, and does not count them.
func (w *scenario) end(t testing.TB) *report {
	t.Helper()
	end := time.Now()
	r := &report{start: w.start}
	for _, p := range pods(t, w.namespace, w.label) {
		if w.exclude[p.Name] {
			continue
		}
		var lines []line
		eventually(t, waitTimeout, func() error {
			var err error
			if lines, err = logs(t, w.namespace, p.Name, "client", w.start); err != nil {
				return err
			}
			if len(lines) == 0 || lines[len(lines)-1].Time.Before(end) {
				return fmt.Errorf("%s has not written since", p.Name)
			}
			return nil
		})
		r.add(lines)
	}
	return r
}

func (r *report) add(lines []line) {
	var first, last *line
	for i := range lines {
		l := &lines[i]
		switch l.Kind {
		case "unary":
			r.failed = append(r.failed, *l)
		case "stream":
			r.cut = append(r.cut, *l)
		case "tally":
			// The first tally is the baseline. A restarted caller counts from 0.
			if first == nil {
				first = l
			} else if l.Tally.Unary < last.Tally.Unary {
				r.calls += last.Tally.Unary - first.Tally.Unary
				r.messages += last.Tally.Messages - first.Tally.Messages
				first = l
			}
			last = l
			r.slowest = max(r.slowest, time.Duration(l.Tally.Slowest)*time.Millisecond)
		}
	}
	if first != nil {
		r.calls += last.Tally.Unary - first.Tally.Unary
		r.messages += last.Tally.Messages - first.Tally.Messages
	}
}

// failedByCaller returns how many calls of each caller failed. Each pod has one caller for each service, which makes one
// call at a time.
func (r *report) failedByCaller() map[string]int {
	by := map[string]int{}
	for _, l := range r.failed {
		by[l.Pod+" to "+l.Service]++
	}
	return by
}

// cutOf returns the broken streams whose server is still running or unknown. gone lists the pods that the test stopped.
func (r *report) cutOf(gone map[string]bool) []line {
	var lines []line
	for _, l := range r.cut {
		if l.Server == "" || !gone[l.Server] {
			lines = append(lines, l)
		}
	}
	return lines
}

// summary returns the number of failures by code and message, with the times of the first and the last one.
func summary(lines []line, start time.Time) string {
	type seen struct {
		n           int
		first, last time.Duration
	}
	by := map[string]*seen{}
	for _, l := range lines {
		key := fmt.Sprintf("%s %s %s: %s", l.Kind, l.Service, l.Code, l.Message)
		if by[key] == nil {
			by[key] = &seen{first: l.Time.Sub(start)}
		}
		by[key].n++
		by[key].last = l.Time.Sub(start)
	}
	var rows []string
	for _, key := range slices.Sorted(maps.Keys(by)) {
		s := by[key]
		rows = append(rows, fmt.Sprintf("  %d times, %.1f s to %.1f s: %s", s.n, s.first.Seconds(), s.last.Seconds(), key))
	}
	return strings.Join(rows, "\n")
}

// names returns the current pods with a label.
func names(t testing.TB, label string) map[string]bool {
	t.Helper()
	all := map[string]bool{}
	for _, p := range pods(t, shop, label) {
		all[p.Name] = true
	}
	return all
}

// row is a row of the table of results.
type row struct {
	scenario string
	report   *report
	cut      int // streams to running pods
	check    time.Duration
	took     time.Duration
	note     string
}

// results are printed at the end.
var results []row

// checkScenario adds the row of a scenario. It fails the test if more calls failed than allowed, if a stream to a running
// pod broke, or if there were too few calls.
func checkScenario(t *testing.T, name string, r *report, gone map[string]bool, took time.Duration, allowed int, note string) {
	t.Helper()
	cut := r.cutOf(gone)
	checked := waitConsistent(t)
	results = append(results, row{name, r, len(cut), checked, took, note})
	t.Logf("%s: %d calls, %d failed, %d stream messages, %d streams cut (%d of running pods), slowest %v; agents converged after %.1f s; took %.0f s %s",
		name, r.calls, len(r.failed), r.messages, len(r.cut), len(cut), r.slowest, checked.Seconds(), took.Seconds(), note)
	if len(r.failed) > 0 {
		t.Logf("failed:\n%s", summary(r.failed, r.start))
	}
	if len(cut) > 0 {
		t.Logf("cut:\n%s", summary(cut, r.start))
	}
	if len(r.failed) > allowed {
		t.Errorf("%d calls failed, want at most %d", len(r.failed), allowed)
	}
	if len(cut) > 0 {
		t.Errorf("%d streams were cut to running pods", len(cut))
	}
	if least := int64(took.Seconds()) * 5; r.calls < least || r.messages < least {
		t.Errorf("only %d calls and %d messages in %v", r.calls, r.messages, took)
	}
}

func printResults() {
	if len(results) == 0 {
		return
	}
	fmt.Println("\n| scenario | calls | failed | messages on streams | cut, of running pods | slowest call | agents converged after | took | |\n|---|---|---|---|---|---|---|---|---|")
	for _, r := range results {
		fmt.Printf("| %s | %d | %d | %d | %d | %d ms | %.1f s | %.0f s | %s |\n", r.scenario, r.report.calls, len(r.report.failed), r.report.messages, r.cut, r.report.slowest.Milliseconds(), r.check.Seconds(), r.took.Seconds(), r.note)
	}
}

package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

// event is a line of go test -json.
type event struct {
	Action  string
	Package string  `json:",omitempty"`
	Test    string  `json:",omitempty"`
	Output  string  `json:",omitempty"`
	Elapsed float64 `json:",omitempty"`
}

// testID names a test, or a whole package if test is empty.
type testID struct{ pkg, test string }

func (id testID) String() string {
	return strings.TrimSpace(strings.TrimPrefix(id.pkg, module) + " " + id.test)
}

// totals counts tests and subtests. A package that fails without a failed test counts as one failure.
type totals struct{ passed, failed, skipped int }

func (t totals) String() string {
	return fmt.Sprintf("%d passed, %d failed, %d skipped", t.passed, t.failed, t.skipped)
}

// usage is the time that tests took, including the processes that they started.
type usage struct{ wall, cpu time.Duration }

func (u usage) String() string {
	return fmt.Sprintf("%6.1f s, CPU %5.1f s", u.wall.Seconds(), u.cpu.Seconds())
}

// results collects the events of go test. read, add, end and endShard are safe for concurrent use.
type results struct {
	mu       sync.Mutex
	progress io.Writer
	log      *json.Encoder
	totals   totals
	output   map[testID][]string // output of tests that are still running
	ended    map[testID]bool
	failed   []testID
	causes   map[testID]string // the last messages of failed tests
	skipped  []testID
	used     map[string]usage // by shard
}

// newResults prints each package and each failure to progress, and writes all events to log. Both may be nil.
func newResults(progress, log io.Writer) *results {
	return &results{
		progress: cmp.Or(progress, io.Discard),
		log:      json.NewEncoder(cmp.Or(log, io.Discard)),
		output:   map[testID][]string{},
		ended:    map[testID]bool{},
		causes:   map[testID]string{},
		used:     map[string]usage{},
	}
}

// read adds the events of a stream until it ends.
func (r *results) read(stream io.Reader) error {
	for events := json.NewDecoder(stream); ; {
		var e event
		if err := events.Decode(&e); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			_, _ = io.Copy(io.Discard, stream) // the writer must not block
			return fmt.Errorf("invalid output of go test: %w", err)
		}
		r.add(e)
	}
}

func (r *results) add(e event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	_ = r.log.Encode(e)
	id := testID{e.Package, e.Test}
	switch e.Action {
	case "output":
		r.output[id] = append(r.output[id], e.Output)
	case "pass", "fail", "skip":
		output := strings.Join(r.output[id], "")
		delete(r.output, id)
		r.ended[id] = true
		if e.Test == "" {
			r.endPackage(e, output)
		} else {
			r.endTest(e, output)
		}
	}
}

func (r *results) endTest(e event, output string) {
	id := testID{e.Package, e.Test}
	switch e.Action {
	case "pass":
		r.totals.passed++
	case "fail":
		r.fail(id, output)
	case "skip":
		r.totals.skipped++
		r.skipped = append(r.skipped, id)
		fmt.Fprintf(r.progress, "SKIP  %v\n%s", id, output)
	}
}

func (r *results) endPackage(e event, output string) {
	id := testID{pkg: e.Package}
	if e.Action != "fail" {
		return
	}
	// A panic or a timeout leaves tests without a result.
	for unfinished, lines := range r.output {
		if unfinished.pkg == e.Package && !r.ended[unfinished] {
			r.fail(unfinished, strings.Join(lines, ""))
		}
	}
	if r.hasFailed(e.Package) {
		fmt.Fprint(r.progress, output)
	} else {
		r.fail(id, output)
	}
}

// testMessage matches a message from a test's own files with its further lines, or the start of a crash or race report,
// unlike the process logs that helpers print.
var testMessage = regexp.MustCompile(`(?m)^( +\w+_test\.go:\d+|panic|fatal error|SIGSEGV|ThreadSanitizer|WARNING): .*(\n {8}.*)*`)

// causeOf returns the last messages of a failed test, each shortened to its first line and its last lines.
func causeOf(output string) string {
	const maxMessages, maxLastLines = 3, 8
	var cause strings.Builder
	messages := testMessage.FindAllString(output, -1)
	for _, m := range messages[max(0, len(messages)-maxMessages):] {
		lines := strings.Split(m, "\n")
		for _, line := range slices.Delete(lines, 1, max(1, len(lines)-maxLastLines)) {
			fmt.Fprintf(&cause, "%.400s\n", line)
		}
	}
	return cause.String()
}

func (r *results) fail(id testID, output string) {
	r.causes[id] = causeOf(output)
	r.totals.failed++
	r.failed = append(r.failed, id)
	fmt.Fprintf(r.progress, "FAIL  %v\n%s", id, output)
}

func (r *results) hasFailed(pkg string) bool {
	return slices.ContainsFunc(r.failed, func(f testID) bool { return f.pkg == pkg })
}

// end records the result of a package that did not run.
func (r *results) end(pkg, action, message string) {
	r.add(event{Action: "output", Package: pkg, Output: message + "\n"})
	r.add(event{Action: action, Package: pkg})
}

// endShard prints a shard's result. The shard fails if its process failed, or if one of its tests did not run.
func (r *results) endShard(s shard, used usage, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, test := range s.tests {
		if !r.ended[testID{s.name, test}] {
			err = errors.Join(err, fmt.Errorf("%s did not run", test))
		}
	}
	if err != nil && !r.hasFailed(s.name) {
		r.endPackage(event{Action: "fail", Package: s.name}, err.Error()+"\n")
	}
	id, verdict := testID{pkg: s.name}, "ok  "
	if r.hasFailed(s.name) {
		verdict = "FAIL"
	}
	r.used[s.name] = used
	fmt.Fprintf(r.progress, "%s  %v  %v\n", verdict, used, id)
}

// printSummary prints the ten slowest shards, and the tests that were skipped or failed.
func (r *results) printSummary(w io.Writer) {
	fmt.Fprintln(w, "\nSlowest packages:")
	slowest := slices.SortedFunc(maps.Keys(r.used), func(a, b string) int {
		return cmp.Compare(r.used[b].wall, r.used[a].wall)
	})
	for _, name := range slowest[:min(10, len(slowest))] {
		fmt.Fprintf(w, "  %v  %v\n", r.used[name], testID{pkg: name})
	}
	for _, id := range r.skipped {
		fmt.Fprintln(w, "SKIPPED:", id)
	}
	for _, id := range r.failed {
		fmt.Fprintf(w, "FAILED: %v\n%s", id, r.causes[id])
	}
}

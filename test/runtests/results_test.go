package main

import (
	"bytes"
	"strings"
	"testing"
)

func ended(test, action, output string) []event {
	return []event{{Action: "output", Package: "p", Test: test, Output: output}, {Action: action, Package: "p", Test: test}}
}

func collect(events ...[]event) (*results, *bytes.Buffer) {
	var log bytes.Buffer
	r := newResults(nil, &log)
	for _, list := range events {
		for _, e := range list {
			r.add(e)
		}
	}
	return r, &log
}

func TestEachOutcomeIsCountedOnce(t *testing.T) {
	for name, c := range map[string]struct {
		events [][]event
		want   totals
	}{
		"passed":             {events: [][]event{ended("TestA", "pass", ""), ended("", "pass", "")}, want: totals{passed: 1}},
		"failed":             {events: [][]event{ended("TestA", "fail", ""), ended("", "fail", "")}, want: totals{failed: 1}},
		"skipped":            {events: [][]event{ended("TestA", "skip", "no reason")}, want: totals{skipped: 1}},
		"leaked a goroutine": {events: [][]event{ended("TestA", "pass", ""), ended("", "fail", "")}, want: totals{1, 1, 0}},
		"timed out":          {events: [][]event{ended("TestA", "run", ""), ended("", "fail", "")}, want: totals{failed: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			direct, log := collect(c.events...)
			replayed := newResults(nil, nil)
			if err := replayed.read(log); err != nil {
				t.Fatal(err)
			}
			for _, r := range []*results{direct, replayed} {
				if r.totals != c.want {
					t.Errorf("got %v, want %v", r.totals, c.want)
				}
			}
		})
	}
}

func TestShardFailsUnlessAllItsTestsRan(t *testing.T) {
	r, _ := collect(ended("TestRan", "pass", ""), ended("", "pass", ""))
	r.endShard(shard{name: "p", tests: []string{"TestRan", "TestMissing"}}, usage{}, nil)
	if want := (totals{passed: 1, failed: 1}); r.totals != want {
		t.Errorf("got %v, want %v", r.totals, want)
	}
}

func TestSummaryShowsTheEndOfALongMessage(t *testing.T) {
	const first, step, last = "    a_test.go:1: history:\n", "        a step\n", "            the statuses differ\n"
	r, _ := collect(ended("TestA", "fail", first+strings.Repeat(step, 100)+last+"    agent.go:2: log:\n        ready\n"))
	var summary strings.Builder
	r.printSummary(&summary)
	if want := "FAILED: p TestA\n" + first + strings.Repeat(step, 7) + last; !strings.HasSuffix(summary.String(), want) {
		t.Errorf("got:\n%s\nwant the ending:\n%s", &summary, want)
	}
}

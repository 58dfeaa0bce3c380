//go:build integration

package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestFailedBenchmarkStopsNoOther(t *testing.T) {
	benchmarks := []benchmark{
		{[]string{"a/one", "a/two"}, func(context.Context, *runner) ([]result, error) { return nil, errors.New("no Envoy") }},
		{[]string{"b/one"}, func(context.Context, *runner) ([]result, error) { return []result{{Name: "b/one", Value: 1}}, nil }},
		{[]string{"c/one", "c/two"}, func(context.Context, *runner) ([]result, error) {
			return []result{{Name: "c/two", Value: 1}}, errors.New("no root")
		}},
	}
	out := filepath.Join(t.TempDir(), "bench.json")
	_, err := (&runner{began: time.Now()}).runAll(t.Context(), benchmarks, out)
	if err == nil {
		t.Fatal("two benchmarks failed, and there is no error")
	}
	for _, want := range []string{"a/one, a/two: no Envoy", "c/one: no root"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("the error does not say %q: %v", want, err)
		}
	}
	if text, err := os.ReadFile(out); err != nil || !strings.Contains(string(text), `"b/one"`) {
		t.Errorf("the result between them is not written: %s, %v", text, err)
	}
}

func TestResultsOfOtherBinariesHaveNoOrigin(t *testing.T) {
	for _, r := range []runner{{bin: "other"}, {against: "other"}} {
		if got := r.findOrigin(t.Context()); got != (origin{}) {
			t.Errorf("-agent %q -against %q: got %+v", r.bin, r.against, got)
		}
	}
}

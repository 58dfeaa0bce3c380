//go:build integration

package scale_test

import (
	"encoding/json"
	"flag"
	"os"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

var (
	fullSize = flag.Bool("full-size", false, "run the Cost tests as benchmarks")
	costFile = flag.String("cost-file", "", "write the figures to this file")
)

// sized returns the value for a benchmark, or the one that only checks the behavior.
func sized[T any](full, small T) T {
	if *fullSize {
		return full
	}
	return small
}

var figures = map[string]float64{}

// record logs a figure, and adds it to the file.
func record(t *testing.T, name string, value float64) {
	t.Helper()
	t.Logf("%s: %.4g", name, value)
	if figures[name] = value; *costFile != "" {
		text, err := json.Marshal(figures)
		must(t, err)
		must(t, os.WriteFile(*costFile, text, 0o644))
	}
}

// withControl records a figure and its control, each measured in a subtest.
func withControl[T any](t *testing.T, name string, subject, control T, measure func(*testing.T, T) float64) {
	t.Run("control", func(t *testing.T) { record(t, name+"/control", measure(t, control)) })
	t.Run("subject", func(t *testing.T) { record(t, name, measure(t, subject)) })
}

// settle waits until a process is nearly idle.
func settle(t *testing.T, pid int) {
	for range sized(200, 0) {
		before := rig.CPUTime(t, pid)
		if time.Sleep(time.Second); rig.CPUTime(t, pid)-before < 30*time.Millisecond {
			return
		}
	}
}

// mebibytes returns the memory that a process does not share with others.
func mebibytes(t *testing.T, pid int) float64 {
	return float64(testbed.ProcStatus(t, pid, "RssAnon")) / 1024
}

// load makes calls at an even rate, and fails the test if one fails.
func load(t *testing.T, perSecond int, period time.Duration, call func() error) {
	var calls errgroup.Group
	calls.SetLimit(256)
	start := time.Now()
	for at := time.Duration(0); at < period; at += time.Second / time.Duration(perSecond) {
		time.Sleep(time.Until(start.Add(at)))
		calls.Go(call)
	}
	if err := calls.Wait(); err != nil {
		t.Error(err)
	}
}

func callsOn(conn *grpc.ClientConn) func() error {
	return func() error {
		_, err := call(conn, 0)
		return err
	}
}

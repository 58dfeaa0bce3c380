package limits_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fingerpost/fingerpost/agent/internal/problems/limits"
	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/host/statedir"
	"github.com/fingerpost/fingerpost/internal/testing/statedirtest"
)

func TestGaugeHasTheFullestNamespacesOfEachLimit(t *testing.T) {
	var r budget.Report
	r.AddUsage(budget.Routes, 100, map[string]int{"corp": 120, "shop": 60, "small": 10})
	r.AddUsage(budget.Services, 100, map[string]int{"corp": 1, "shop": 2})
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(limits.Monitor{func() budget.Report { return r }})
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	var used []string
	for _, m := range families[0].GetMetric() {
		if m.GetGauge().GetValue() > 0 {
			used = append(used, m.GetLabel()[0].GetValue()+" "+m.GetLabel()[1].GetValue())
		}
	}
	if got := strings.Join(used, ", "); got != "grpc-services shop, routes corp, routes shop" || len(families[0].GetMetric()) != len(budget.Limits)+1 {
		t.Errorf("got %s among %d series", got, len(families[0].GetMetric()))
	}
}

// start returns a ledger with two objects of which one fits, and the function that stops its agent.
func start(dir string, order ...string) (*budget.Ledger[string], func()) {
	book := budget.NewBook(budget.Scale{})
	_ = limits.Load(book, dir)
	l := budget.NewLedger[string](book, budget.Routes, nil)
	for _, name := range order {
		if name == "ready" {
			book.Open()
		} else {
			l.Set(name, budget.Charge{Namespace: "shop", Name: name, Bytes: budget.Routes.Size})
		}
	}
	return l, func() {
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		limits.Keep(ctx, book, dir, slog.New(slog.DiscardHandler))
	}
}

func TestVerdictsSurviveARestart(t *testing.T) {
	dir := t.TempDir()
	_, stop := start(dir, "b", "ready", "a")
	stop()
	if l, _ := start(dir, "a", "b", "ready"); l.Refuses("b") || !l.Refuses("a") {
		t.Error("the restart has displaced an object")
	}
	if l, _ := start(t.TempDir(), "a", "b", "ready"); !l.Refuses("b") {
		t.Error("the control has the same verdicts without the file")
	}
}

func TestUnreadableVerdictsAreNeverOverwritten(t *testing.T) {
	statedirtest.Component{
		Name:  statedir.RefusedObjects,
		Valid: []byte(`{"version":1,"refused":{"routes":{"shop":["GRPCRoute/a"]}}}`),
		Newer: []byte(`{"version":2,"refused":[]}`),
		Start: func(_ *testing.T, dir string) func() {
			_, stop := start(dir, "b", "ready", "a")
			return stop
		},
	}.Run(t)
}

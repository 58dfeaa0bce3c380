//go:build integration

package calls_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestOpenStreamsAreInUseAndTheirDurationIsNotLatency(t *testing.T) {
	s := newShop(t)
	web := s.addCaller("web-1-a", "10.77.6.1")
	a := s.startAgent("--call-series", "2")
	web.connect()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	stream, err := demo.Chat(ctx, web.stock, "shop.v1.Stock")
	if err == nil {
		_, err = stream.Ask("")
	}
	if err != nil {
		t.Fatal(err)
	}
	cart, stock := "prod/Deployment/cart shop.v1.Cart/", "prod/Deployment/stock shop.v1.Stock/"
	waitUnused(a, cart+"Chat", cart+"Say", cart+"Watch", stock+"Say", stock+"Watch")
	if r, err := readReport(a); err != nil || len(r.Rows) > 0 {
		t.Errorf("an open stream counts as a call: %+v, %v", r.Rows, err)
	}

	cancel()
	rig.Eventually(t, testbed.Timeout, func() error {
		if _, text, err := a.Get("/metrics"); !strings.Contains(text, "grpc_client_stream_duration_seconds_count") {
			return fmt.Errorf("the stream's duration is not exported: %v", err)
		}
		return nil
	})
	r, err := readReport(a)
	if err != nil || len(r.Rows) != 1 || r.Rows[0].Outcomes[0].Total != 1 || r.Rows[0].Latency.Count() != 0 {
		t.Errorf("want one call without latency: %+v, %v", r.Rows, err)
	}

	// These calls exceed the series limit.
	for code := range codes.Code(4) {
		web.call(web.stock, "/shop.v1.Stock/Say", code)
	}
	waitUnused(a, cart+"Chat", cart+"Say", cart+"Watch", stock+"Watch")
	web.call(web.conns[0], "/shop.v1.Cart/Say", codes.OK)
	waitUnused(a, cart+"Chat", cart+"Watch", stock+"Watch")
}

// The sidecar of a short Job sends its only report while it exits.
func TestCallsOfShortJobsAreCounted(t *testing.T) {
	s := newShop(t)
	s.EditBootstrap = func(b map[string]any) { b["stats_flush_interval"], b["stats_eviction_interval"] = "240s", "240s" }
	var jobs []*caller
	for i := range 5 {
		jobs = append(jobs, s.addCaller(fmt.Sprint("job-1-", i), fmt.Sprint("10.77.6.", i+1)))
	}
	a := s.startAgent()
	for _, job := range jobs {
		job.connect()
		for code := range codes.Code(17) {
			job.call(job.stock, "/shop.v1.Stock/Say", code)
		}
		job.Envoy.Stop()
	}
	r := s.expected.waitReported(t, a, func() {})
	if sum := callstats.Group([]callstats.Report{r}, func(*callstats.Row) bool { return true })[true]; sum.TotalFailed != 5*7 {
		t.Errorf("%d calls failed, want 35: %+v", sum.TotalFailed, sum.Outcomes)
	}
	cart, stock := "prod/Deployment/cart shop.v1.Cart/", "prod/Deployment/stock shop.v1.Stock/"
	waitUnused(a, cart+"Chat", cart+"Say", cart+"Watch", stock+"Chat", stock+"Watch")
}

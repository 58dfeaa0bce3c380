//go:build integration

package calls_test

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// A sidecar evicts idle counters, and restarts them from 0 when they are used again.
func TestCallsCountOnAfterEnvoyForgotThem(t *testing.T) {
	s := newShop(t)
	s.EditBootstrap = func(b map[string]any) { b["stats_flush_interval"], b["stats_eviction_interval"] = "0.5s", "1s" }
	web := s.addCaller("web-1-a", "10.77.6.1")
	a := s.startAgent()
	web.connect()
	for _, calls := range []int{60, 40, 20} { // decreasing totals prove that the counter was reset
		for i := range calls {
			web.call(web.conns[i%3], "/shop.v1.Cart/Say", codes.Code(i%2*5))
		}
		s.expected.waitReported(t, a, func() {})
		web.Envoy.WaitFor(t, testbed.Timeout, func() error {
			text, err := web.Envoy.Get("/stats?filter=^calls")
			if err == nil && strings.Contains(text, "calls") {
				err = fmt.Errorf("Envoy still has %s", text)
			}
			return err
		})
	}
	rig.Eventually(t, testbed.Timeout, func() error {
		r, err := readReport(a)
		if err != nil {
			return err
		}
		return s.expected.differences(countReported(r))
	})
}

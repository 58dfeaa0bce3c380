//go:build linux

package explain

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

func TestBackendIsInFlightOnlyBriefly(t *testing.T) {
	backend := xds.ID{Type: xds.Cluster, Name: "backend/shop/cart/80"}
	for _, test := range []struct {
		name  string
		state ads.HoldingState
		age   time.Duration
		want  bool
	}{
		{"queued", ads.Waiting, 0, true},
		{"queued behind an unanswered response", ads.Waiting, ackTime, false},
		{"just sent", ads.Sent, ackTime - 1, true},
		{"never acknowledged", ads.Sent, ackTime, false},
		{"just rejected", ads.Rejected, 0, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := &call{mode: resources.OnDemand}
			h := &ads.Holding{State: test.state, Since: time.Now().Add(-test.age)}
			if got := c.isBackendInFlight(backend, h); got != test.want {
				t.Errorf("%s: got %t, want %t", test.name, got, test.want)
			}
		})
	}
}

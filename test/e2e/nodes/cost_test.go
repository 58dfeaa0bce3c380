//go:build integration

package nodes_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// Measures an agent's heartbeat traffic. It is independent of the number of nodes, since each agent observes four nodes
// and has four observers.
func TestCostOfObserving(t *testing.T) {
	const (
		packets = 5000
		limit   = 20e3 // bytes per agent per second, in both directions; 8e3 on an idle machine
	)
	c := startHosts(t, 6, ofThisRelease)
	c.wait("on")
	count := func() (packets, bytes uint64) {
		for _, h := range c.byName {
			l, err := c.here.LinkByName(h.link)
			if err != nil {
				t.Fatal(err)
			}
			s := l.Attrs().Statistics
			packets, bytes = packets+s.RxPackets+s.TxPackets, bytes+s.RxBytes+s.TxBytes
		}
		return packets, bytes
	}
	begun := time.Now()
	packetsBefore, bytesBefore := count()
	var bytes uint64
	rig.Eventually(t, 2*testbed.Timeout, func() error {
		n, all := count()
		if bytes = all - bytesBefore; n-packetsBefore < packets {
			return fmt.Errorf("%d packets, want %d", n-packetsBefore, packets)
		}
		return nil
	})
	perSecond := float64(bytes) / time.Since(begun).Seconds() / float64(len(c.byName))
	t.Logf("%.0f bytes for each agent and second, sent and received", perSecond)
	if perSecond > limit {
		t.Errorf("more than %.0f", limit)
	}
}

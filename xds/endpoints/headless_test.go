package endpoints_test

import (
	"testing"

	"github.com/fingerpost/fingerpost/nodecache"
)

func TestTopologyHintsNeedAClusterIP(t *testing.T) {
	for clusterIP, want := range map[string]bool{"10.96.0.1": true, "": false} {
		c := newCluster(t)
		c.pod("a-1", "10.0.0.1")
		c.service("cart", clusterIP)
		hinted := ready("a-1", "10.0.0.1")
		hinted.Hints = &nodecache.TopologyHints{Zones: []string{"z1"}}
		c.slice("cart", hinted)
		if got := c.resolver().ResolvePort(cart, 80).Candidates[0].Hints != nil; got != want {
			t.Errorf("ClusterIP %q: the hints apply: %t, want %t", clusterIP, got, want)
		}
	}
}

package endpoints

import (
	"testing"

	"github.com/fingerpost/fingerpost/nodecache"
)

func TestHashedCallsShareNoConnectionUntilAPodHasToldItsStreamLimit(t *testing.T) {
	hashed := &nodecache.Policy{HashKey: "user"}
	asked, limited, clusterIP := Endpoint{AwaitsStreamLimit: true}, Endpoint{StreamLimit: 8}, Endpoint{LastResort: true}
	for name, c := range map[string]struct {
		cluster Cluster
		want    uint8
	}{
		"no pod has responded": {Cluster{Policy: hashed, Endpoints: []Endpoint{asked, clusterIP}}, 1},
		"a rollout":            {Cluster{Policy: hashed, Endpoints: []Endpoint{asked, limited}}, 8},
		"no limit":             {Cluster{Policy: hashed, Endpoints: []Endpoint{asked, {}}}, 0},
		"no pods":              {Cluster{Policy: hashed, Endpoints: []Endpoint{clusterIP}}, 0},
		"no hashing":           {Cluster{Endpoints: []Endpoint{asked}}, 0},
	} {
		if got := c.cluster.streamLimit(); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}

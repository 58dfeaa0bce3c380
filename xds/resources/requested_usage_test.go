package resources_test

import (
	"fmt"
	"testing"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// Each name has its own copy of the endpoints, and the Service grows after the names were accepted.
func TestRequestedClustersStopGrowingAtTheLimit(t *testing.T) {
	const limit, pods = 1 << 20, 300
	m := newMesh(t)
	m.world = newWorldOf(t, resources.Options{MaxRequestedBytes: limit})
	m.client("prod")
	port := nodecache.ServicePort{Name: "grpc", Port: 80}
	m.service("prod", "web", port)
	m.compile()
	var names []string
	for i := range 100 {
		names = append(names, fmt.Sprint("at/web/pkg.S", i))
	}
	m.requestClusters(len(names), names...)

	var uids []string
	for i := range pods {
		uids = append(uids, fmt.Sprint("p", i))
		m.pod(uids[i], fmt.Sprintf("10.0.%d.%d", i/200, 1+i%200), nodecache.Serving)
	}
	m.slices("prod", "web", port, uids...)
	m.compile()
	if got := m.c.RequestedBytes("prod"); got <= limit || got > limit*11/10 {
		t.Errorf("%d bytes are requested, want just above %d", got, limit)
	}

	u, overgrown := m.c.CatchUpRequested(m.dir, "prod", limit)
	m.publish(u)
	if got := m.c.RequestedBytes("prod"); got > limit || len(overgrown) == 0 || len(overgrown) > len(names)*9/10 {
		t.Errorf("%d bytes are requested without %d names", got, len(overgrown))
	}
	for _, name := range names {
		if overgrown[xds.ID{Type: xds.Cluster, Name: name}] > 0 {
			continue
		}
		if got := len(addrsOf(t, m.published[xds.ID{Type: xds.Endpoint, Name: name, Scope: xds.DemandScope("prod")}])); got != pods {
			t.Errorf("%s has %d endpoints", name, got)
		}
	}
	m.publish(m.c.ReleaseClusters("prod", unknownSocket, names))
	if got := m.c.RequestedBytes("prod"); got != 0 {
		t.Errorf("%d bytes remain", got)
	}
}

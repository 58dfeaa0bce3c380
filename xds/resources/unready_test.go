package resources_test

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"

	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// unready returns the addresses in an unready cluster's placeholder, or "" if there is no placeholder.
func (m *mesh) unready(name string) string {
	m.t.Helper()
	r := m.published[xds.ID{Type: xds.Cluster, Name: name, Scope: xds.UnreadyScope("prod", unknownSocket)}]
	if r == nil {
		return ""
	}
	var addresses []string
	for _, l := range decode(m.t, r, &clusterv3.Cluster{}).GetLoadAssignment().GetEndpoints() {
		a := l.GetLbEndpoints()[0].GetEndpoint().GetAddress()
		addresses = append(addresses, a.GetPipe().GetPath()+a.GetSocketAddress().GetAddress())
	}
	return strings.Join(addresses, " ")
}

func TestClusterWithoutEndpointsGetsAPlaceholderAfterTheGrace(t *testing.T) {
	const cluster = "at/web/pkg.A"
	m := newMesh(t, "prod")
	port := nodecache.ServicePort{Name: "grpc", Port: 80}
	m.serviceWithIP("prod/web", "10.96.0.1", port)
	m.pod("a", "10.0.0.1", nodecache.Serving)
	m.slices("prod", "web", port, "a")
	m.compile()
	m.requestClusters(1, cluster)
	now := time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)
	check := func(when string, later time.Duration, isCurrent bool, want string) {
		t.Helper()
		now = now.Add(later)
		m.publish(m.c.PublishUnready(now, isCurrent))
		if got := m.unready(cluster); got != want {
			t.Errorf("%s: the placeholder leads to %q, want %q", when, got, want)
		}
		if r := m.c.Readiness(m.dir, "prod", cluster); (want == "") != (r.Reason == "") && isCurrent && later >= resources.UnreadyGrace {
			t.Errorf("%s: %+v", when, r)
		}
	}
	const both = unknownSocket + " 10.96.0.1"
	check("with a pod", time.Hour, true, "")
	m.dir.RemoveSlice(nodecache.Name{Namespace: "prod", Name: "web-a"})
	m.dir.RemovePod("a")
	m.compile()
	check("the pod has just gone", 0, true, "")
	check("within the grace", resources.UnreadyGrace-1, true, "")
	check("after it", 1, true, both)
	check("the API server is away", time.Second, false, "")
	check("it is back", time.Second, true, "")
	check("some seconds later", resources.UnreadyGrace, true, both)
	m.pod("a", "10.0.0.1", nodecache.Serving)
	m.slices("prod", "web", port, "a")
	m.compile()
	check("a pod is ready", 0, true, "")

	m.dir.RemoveSlice(nodecache.Name{Namespace: "prod", Name: "web-a"})
	m.dir.UpsertService(&nodecache.KubeService{
		UID: "web", Namespace: "prod", Name: "web", Type: "ClusterIP", Selects: true, Ports: []nodecache.ServicePort{port}, WaitForReady: time.Second,
	})
	m.compile()
	if got := m.unready(cluster); got != unknownSocket {
		t.Errorf("calls wait, and the placeholder leads to %q at once", got)
	}
	if r := m.c.Readiness(m.dir, "prod", cluster); r.Wait != time.Second || r.Reason != "port 80 of Service prod/web has no pod" {
		t.Errorf("%+v", r)
	}
	m.publish(m.c.ReleaseClusters("prod", unknownSocket, []string{cluster}))
	if got := m.unready(cluster); got != "" {
		t.Errorf("no client requests it, and its placeholder leads to %q", got)
	}
}

// An agent that is taking over, or has failed to, knows the members from their file, but not the kernel's numbers.
func TestMemberIsRefusedOnlyIfItIsKnownToBeGone(t *testing.T) {
	const cluster = "to/127.1.0.0/pkg.A"
	kernel := numbers{}
	m := newMesh(t)
	c, err := resources.New(resources.Options{Destination: kernel.destination})
	if err != nil {
		t.Fatal(err)
	}
	m.c = c
	m.client("prod")
	m.publish(m.c.PublishUnready(time.Now(), true))
	member := redirection.Member{Number: netip.MustParseAddr("127.1.0.0"), Addr: netip.MustParseAddrPort("10.0.0.1:80"), Port: 80, Pod: "a"}
	m.publish(m.c.SetHeadless(m.dir, map[nodecache.Name]*redirection.Headless{
		{Namespace: "prod", Name: "web"}: {IsBalanced: true, Members: []redirection.Member{member}},
	}))
	m.requestClusters(1, cluster)
	if got := m.unready(cluster); got != "" {
		t.Errorf("without the numbers, the sidecar's cluster is replaced by one that leads to %q", got)
	}
	kernel["127.1.0.0"] = member.Addr.String()
	m.publish(m.c.RefreshRedirectedClusters(m.dir))
	if m.unready(cluster) == "" {
		t.Error("the calls to a deleted member are not refused")
	}
}

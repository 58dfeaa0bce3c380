package resources_test

import (
	"bytes"
	"encoding/json"
	"net/netip"
	"strings"
	"testing"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
)

const (
	authorityCluster = "at/users:80/pkg.A"
	backendCluster   = "backend/prod/users/80"
)

var usersService = nodecache.Name{Namespace: "prod", Name: "users"}

// called describes the pods of a cluster. The suffix "old" means that only older connections reach them.
func (m sharedMesh) called(name string) string {
	m.t.Helper()
	id := xds.ID{Type: xds.Endpoint, Name: name, Scope: xds.DemandScope("prod")}
	if name == backendCluster {
		id.Scope = xds.BackendScope("prod")
	}
	if m.published[id] == nil {
		return ""
	}
	var words []string
	for _, group := range decode(m.t, m.published[id], &endpointv3.ClusterLoadAssignment{}).GetEndpoints() {
		for _, e := range group.GetLbEndpoints() {
			if addr := e.GetEndpoint().GetAddress().GetSocketAddress().GetAddress(); addr != "10.96.0.10" {
				words = append(words, addr)
			}
		}
	}
	id.Type = xds.Cluster
	if bytes.Contains(m.published[id].Body.GetValue(), []byte("DS_CX_BEG")) {
		words = append(words, "old")
	}
	return strings.Join(words, " ")
}

// restarted returns the mesh of the next agent, which has the state file.
func (m sharedMesh) restarted() sharedMesh {
	m.t.Helper()
	var saved []resources.SavedDestination
	data, err := json.Marshal(m.c.SaveKeptPods())
	if err == nil {
		err = json.Unmarshal(data, &saved)
	}
	if err != nil {
		m.t.Fatal(err)
	}
	next := sharedMesh{&mesh{world: newWorld(m.t), dir: m.dir, sub: m.dir.SubscribeServices()}}
	next.c = newSharedCompiler(m.t)
	next.c.RestoreKeptPods(saved)
	next.compile()
	next.client("prod")
	return next
}

func (m sharedMesh) loseEndpoints(how string) {
	switch how {
	case "unready":
		m.pod("a", "10.0.0.1", nodecache.Absent)
	case "selector":
		m.dir.RemoveSlice(nodecache.Name{Namespace: "prod", Name: "users-a"})
	case "deleted":
		m.dir.RemoveService(usersService)
	}
}

func TestOpenConnectionsKeepTheirPodsOnEveryPath(t *testing.T) {
	for _, c := range []struct {
		name, loss string
		isRouted   bool
		// before has the calls while the Service has endpoints, and after has them later.
		before, after, want string
	}{
		{"redirected", "unready", false, sharedCluster, sharedCluster, "10.0.0.1"},
		{"redirected", "deleted", false, sharedCluster, sharedCluster, "10.0.0.1"},
		{"port 15001", "unready", false, authorityCluster, authorityCluster, "10.0.0.1 old"},
		{"port 15001", "selector", false, authorityCluster, authorityCluster, "10.0.0.1 old"},
		{"port 15001", "deleted", false, authorityCluster, authorityCluster, "10.0.0.1 old"},
		{"route", "unready", true, backendCluster, backendCluster, "10.0.0.1 old"},
		{"route", "selector", true, backendCluster, backendCluster, "10.0.0.1 old"},
		{"redirected with a route", "deleted", true, backendCluster, sharedCluster, "10.0.0.1"},
		{"port 15001 with a route", "deleted", true, backendCluster, authorityCluster, "10.0.0.1 old"},
	} {
		for _, restart := range []string{"never", "before", "after"} {
			t.Run(c.name+"/"+c.loss+"/restart "+restart, func(t *testing.T) {
				m := newSharedMesh(t)
				m.dir.RemoveSlice(nodecache.Name{Namespace: "prod", Name: "users-b"})
				if c.isRouted {
					m.route(httpRoute("prod", "r", usersService, to(usersService, 80)))
				}
				m.compile()
				m.requestClusters(1, c.before)
				m.expect("with endpoints", m.called(c.before), "10.0.0.1")

				m.loseEndpoints(c.loss)
				if restart != "before" {
					m.compile()
					m.requestClusters(1, c.after)
				}
				if restart != "never" {
					m = m.restarted()
					m.requestClusters(1, c.after)
				}
				m.expect("without endpoints", m.called(c.after), c.want)

				m.dir.RemovePod("a")
				m.compile()
				m.expect("without the pod", m.called(c.after), "")
			})
		}
	}
}

func TestKeptPodsAreStillHashedAfterARestart(t *testing.T) {
	for _, by := range []string{"header", "affinity"} {
		m := newSharedMesh(t)
		if by == "header" {
			m.podWithPolicy(usersService, "c", &nodecache.Policy{HashKey: "x-user"})
			m.dir.RemovePod("a")
			m.serviceWithIP("prod/users", "10.96.0.10", rpc)
			m.slices("prod", "users", rpc, "prod-users-c")
			m.dir.RemoveSlice(nodecache.Name{Namespace: "prod", Name: "users-a"})
		} else {
			sticky := *m.dir.Service(usersService).KubeService
			sticky.ClientIP = true
			m.dir.UpsertService(&sticky)
		}
		m.dir.RemoveSlice(nodecache.Name{Namespace: "prod", Name: "users-b"})
		m.compile()
		m.requestClusters(1, sharedCluster)
		m.loseEndpoints("deleted")
		m = m.restarted()
		m.requestClusters(1, sharedCluster)
		r := m.published[xds.ID{Type: xds.Cluster, Name: sharedCluster, Scope: xds.DemandScope("prod")}]
		if got := decode(t, r, &clusterv3.Cluster{}).GetLbPolicy(); got != clusterv3.Cluster_MAGLEV {
			t.Errorf("by %s: the load balancer is %v", by, got)
		}
	}
}

func TestPort15001KeepsPodsForADay(t *testing.T) {
	m := newSharedMesh(t)
	m.requestClusters(2, authorityCluster, sharedCluster)
	m.loseEndpoints("deleted")
	m.compile()
	now := time.Now()
	m.publish(m.c.ExpireClusters(now))
	m.publish(m.c.ExpireClusters(now.Add(23 * time.Hour)))
	if m.called(authorityCluster) == "" {
		t.Error("the pods are forgotten too early")
	}
	m.publish(m.c.ExpireClusters(now.Add(24 * time.Hour)))
	m.expect("port 15001", m.called(authorityCluster), "")
	if m.called(sharedCluster) == "" {
		t.Error("redirected connections have lost their pods")
	}
}

func TestDeletedServiceStaysSplitWhileItsPodsRun(t *testing.T) {
	const onlyA, both = "to/127.1.0.0/pkg.B", "to/127.1.0.0/pkg.A"
	m := newSharedMesh(t)
	m.collect(m.pod("b", "10.0.0.2", nodecache.Serving), serves(1001, "pkg.A"))
	m.compile()
	m.requestClusters(2, onlyA, both)
	m.loseEndpoints("deleted")
	m.compile()
	check := func(when string) {
		t.Helper()
		m.expect(when+": pkg.B", m.called(onlyA), "10.0.0.1")
		m.expect(when+": pkg.A", m.called(both), "10.0.0.1 10.0.0.2")
		if !m.isSplit() || !m.c.KeptAddrs()[netip.MustParseAddr("10.96.0.10")] {
			t.Errorf("%s: split is %t, and the connections to %v stay open", when, m.isSplit(), m.c.KeptAddrs())
		}
	}
	check("after the deletion")
	m = m.restarted()
	m.requestClusters(2, onlyA, both)
	check("after a restart")

	m.dir.RemovePod("a")
	m.dir.RemovePod("b")
	m.compile()
	if m.isSplit() || len(m.c.KeptAddrs()) > 0 {
		t.Errorf("without pods, split is %t, and the connections to %v stay open", m.isSplit(), m.c.KeptAddrs())
	}
}

package resources_test

import (
	"testing"

	"github.com/fingerpost/fingerpost/nodecache"
)

func TestOpenChannelsKeepTheirPodsWithoutAService(t *testing.T) {
	const target, all, ofA = "web.prod:50051", "backend/prod/web/50051", "backend/prod/web/50051/pkg.A"
	m := newProxylessMesh(t)
	m.addProxylessNames(target, all)
	routes := m.listenerRoutes(target)

	for _, slice := range []string{"web-web-0", "web-web-1"} {
		m.dir.RemoveSlice(nodecache.Name{Namespace: "prod", Name: slice})
	}
	m.compile()
	m.expect("with a wrong selector", m.clusterEndpoints(all), "10.0.0.1:1000 10.0.0.2:1001 10.96.0.1:50051")
	m.addProxylessNames(ofA)
	m.expect("after a change of routes", m.clusterEndpoints(ofA), "10.0.0.1:1000 10.0.0.2:1001 10.96.0.1:50051")

	m.dir.RemoveService(nodecache.Name{Namespace: "prod", Name: "web"})
	m.compile()
	m.expect("the routes without a Service", m.listenerRoutes(target), routes)
	m.expect("without a Service", m.clusterEndpoints(ofA), "10.0.0.1:1000 10.0.0.2:1001")
	if len(m.c.KeptByChannels("prod", target)) == 0 {
		t.Error("the target has no kept pods")
	}

	m.dir.RemovePod("web-0")
	m.compile()
	m.expect("without one pod", m.clusterEndpoints(ofA), "10.0.0.2:1001")
	m.dir.RemovePod("web-1")
	m.compile()
	m.expect("without pods", m.clusterEndpoints(ofA), "")
}

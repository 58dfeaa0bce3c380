package resources_test

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// A starting agent loads all Services before it serves any namespace. Allocations stand in for the work.
func TestLoadingAServiceDoesNotMultiplyPortsAndEndpointsWithoutPods(t *testing.T) {
	const ports, manyEndpoints = 200, 200
	name := nodecache.Name{Namespace: "neighbor", Name: "wide"}
	allocations := func(endpoints int) float64 {
		service := &nodecache.KubeService{
			UID: "service", Namespace: name.Namespace, Name: name.Name, Type: "ClusterIP",
			ClusterIPs: []netip.Addr{netip.MustParseAddr("10.96.0.1")},
		}
		slice := &nodecache.EndpointSlice{UID: "slice", Namespace: name.Namespace, Name: name.Name, Service: name.Name}
		for i := range uint16(ports) {
			portName := fmt.Sprint("grpc-", i)
			service.Ports = append(service.Ports, nodecache.ServicePort{Name: portName, Port: 1 + i})
			slice.Ports = append(slice.Ports, nodecache.EndpointPort{Name: portName, Port: 1 + i})
		}
		for i := range endpoints {
			addr := netip.AddrFrom4([4]byte{10, 0, 0, byte(1 + i)})
			slice.Endpoints = append(slice.Endpoints, nodecache.Endpoint{Addrs: []netip.Addr{addr}, Ready: true, Serving: true})
		}
		dir := nodecache.New(nodecache.Options{})
		dir.UpsertService(service)
		dir.UpsertSlice(slice)
		return testing.AllocsPerRun(1, func() {
			compiler, err := resources.New(resources.Options{})
			if err != nil {
				t.Fatal(err)
			}
			compiler.ApplyServices(dir, []nodecache.Name{name})
			resources.NewDestinations(dir).Apply(nil, []nodecache.Name{name})
		})
	}
	if added := allocations(manyEndpoints) - allocations(1); added > ports*manyEndpoints/10 {
		t.Errorf("%d endpoints on %d ports add %.0f allocations", manyEndpoints, ports, added)
	}
}

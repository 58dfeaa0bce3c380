package resources_test

import (
	"fmt"
	"log"
	"net/netip"

	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// The compiler turns changes of the directory into xDS resources. Publish each update to an ADS server, in order.
func ExampleCompiler() {
	dir := nodecache.New(nodecache.Options{})
	changes := dir.Subscribe()
	defer changes.Close()
	compiler, err := resources.New(resources.Options{})
	if err != nil {
		log.Fatal(err)
	}

	dir.UpsertPod(&nodecache.Pod{
		UID:   "pod-uid",
		Name:  "cart-5d9-x2x4z",
		State: nodecache.Serving,
		Addr:  netip.MustParseAddr("10.0.0.1"),
		Common: &nodecache.Common{
			Namespace: "shop",
			Owner:     nodecache.OwnerKey{UID: "replicaset-uid"},
			Workload:  nodecache.Workload{Namespace: "shop", Kind: "ReplicaSet", Name: "cart"},
			Declared:  []nodecache.Declared{{Port: 50051, Services: []string{"shop.v1.Cart"}}},
		},
	})
	for _, r := range compiler.Apply(dir, changes.Poll()).Set {
		if r.Type != xds.Endpoint {
			continue
		}
		var assignment endpointv3.ClusterLoadAssignment
		if err := r.Body.UnmarshalTo(&assignment); err != nil {
			log.Fatal(err)
		}
		address := assignment.GetEndpoints()[0].GetLbEndpoints()[0].GetEndpoint().GetAddress().GetSocketAddress()
		fmt.Println(r.Name, address.GetAddress(), address.GetPortValue())
	}
	// Output: shop/shop.v1.Cart 10.0.0.1 50051
}

func ExampleParseCallPath() {
	fmt.Println(resources.ParseCallPath("/shop.v1.Cart/Add"))
	// Output: shop.v1.Cart Add
}

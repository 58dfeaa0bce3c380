package gateway_test

import (
	"fmt"
	"log"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/nodecache"
)

func ExampleTable() {
	route, err := gateway.Decode(gateway.GRPCRoute, []byte(`{
		"apiVersion": "gateway.networking.k8s.io/v1",
		"kind": "GRPCRoute",
		"metadata": {"namespace": "shop", "name": "canary"},
		"spec": {
			"parentRefs": [{"group": "", "kind": "Service", "name": "cart"}],
			"rules": [{"backendRefs": [{"name": "cart", "port": 80, "weight": 9}, {"name": "cart-v2", "port": 80}]}]
		}
	}`))
	if err != nil {
		log.Fatal(err)
	}
	dir := nodecache.New(nodecache.Options{})
	gateway.NewTable(dir, nil).Upsert(route)

	for _, r := range dir.RoutesOf(nodecache.Name{Namespace: "shop", Name: "cart"}) {
		for _, backend := range r.Rules[0].Backends {
			fmt.Println(backend.Service, "weight", backend.Weight)
		}
	}
	// Output:
	// shop/cart weight 9
	// shop/cart-v2 weight 1
}

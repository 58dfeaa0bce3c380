package routetable_test

import (
	"fmt"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources/routetable"
)

// The most specific match wins, whatever the order of the rules.
func ExampleTable_Match() {
	cart := nodecache.Name{Namespace: "shop", Name: "cart"}
	route := &nodecache.Route{
		Kind:      nodecache.GRPCRoute,
		Namespace: "shop",
		Name:      "cart",
		Parents:   []nodecache.RouteParent{{Kind: "Service", Name: cart}},
		Rules: []nodecache.RouteRule{
			{Name: "stable", Matches: []nodecache.RouteMatch{{Service: "shop.v1.Cart"}}},
			{Name: "canary", Matches: []nodecache.RouteMatch{{Service: "shop.v1.Cart", Method: "Add"}}},
		},
	}
	table := routetable.New("shop", cart, nodecache.ServicePort{Name: "grpc", Port: 80}, []*nodecache.Route{route})
	for _, path := range []string{"/shop.v1.Cart/Add", "/shop.v1.Cart/Get", "/shop.v1.Stock/Get"} {
		if entry, ok := table.Match(routetable.Call{Verb: "POST", Path: path}); ok {
			fmt.Println(path, entry.RouteRule().Name)
		} else {
			fmt.Println(path, "has no route")
		}
	}
	// Output:
	// /shop.v1.Cart/Add canary
	// /shop.v1.Cart/Get stable
	// /shop.v1.Stock/Get has no route
}

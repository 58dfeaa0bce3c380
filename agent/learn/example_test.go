package learn_test

import (
	"fmt"
	"time"

	"github.com/fingerpost/fingerpost/agent/learn"
	"github.com/fingerpost/fingerpost/nodecache"
)

// A dependency expires unless the workload calls it again.
func ExampleDependencies() {
	web := nodecache.Workload{Namespace: "shop", Kind: "ReplicaSet", Name: "web"}
	start := time.Date(2026, time.January, 1, 0, 0, 0, 0, time.UTC)
	dependencies := learn.New(nil, start)
	dependencies.Use(web, []string{"shop/shop.v1.Cart", "shop/shop.v1.Stock"}, start)
	dependencies.Use(web, []string{"shop/shop.v1.Cart"}, start.Add(48*time.Hour))

	for _, d := range dependencies.Of(web, start.Add(nodecache.DependencyTTL+time.Hour)) {
		fmt.Println(d.Cluster, "last used", d.Used.UTC().Format(time.DateOnly))
	}
	// Output: shop/shop.v1.Cart last used 2026-01-03
}

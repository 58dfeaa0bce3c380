package journal_test

import (
	"fmt"

	"github.com/fingerpost/fingerpost/agent/journal"
	"github.com/fingerpost/fingerpost/nodecache"
)

// A full journal drops its oldest entry.
func ExampleJournal() {
	decisions := journal.New(2)
	cart := nodecache.Workload{Namespace: "shop", Kind: "ReplicaSet", Name: "cart"}
	decisions.ServiceAdded("shop", "shop.v1.Cart", cart)
	decisions.ServiceAdded("shop", "shop.v2.Cart", cart)
	decisions.ServiceRemoved("shop", "shop.v1.Cart", cart)

	for _, entry := range decisions.Last(10, nil) {
		fmt.Println(entry.Kind, entry.Service)
	}
	// Output:
	// service-added shop.v2.Cart
	// service-removed shop.v1.Cart
}

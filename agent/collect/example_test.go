package collect_test

import (
	"context"
	"fmt"
	"log"
	"net/netip"
	"sync"

	"github.com/fingerpost/fingerpost/agent/collect"
	"github.com/fingerpost/fingerpost/agent/schedule"
	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/nodecache"
)

func ExampleReflect() {
	server, err := demo.StartSample("cart", "127.0.0.1:0", []string{"shop.v1.Cart"})
	if err != nil {
		log.Fatal(err)
	}
	defer server.Stop()

	result, err := collect.Reflect(context.Background(), netip.MustParseAddrPort(server.Addr()), collect.Budget{}, nil)
	if err != nil {
		log.Fatal(err)
	}
	for _, service := range result.Services {
		if !nodecache.IsInfrastructure(service.Name) {
			fmt.Println(service.Name, service.Methods)
		}
	}
	// Output: shop.v1.Cart [Chat Say Watch]
}

// The collector queries one pod of each new owner, and commits the result to the directory.
func ExampleCollector() {
	server, err := demo.StartSample("cart", "127.0.0.1:0", []string{"shop.v1.Cart"})
	if err != nil {
		log.Fatal(err)
	}
	defer server.Stop()
	address := netip.MustParseAddrPort(server.Addr())

	dir, key := nodecache.New(nodecache.Options{}), nodecache.OwnerKey{UID: "replicaset-uid"}
	dir.UpsertPod(&nodecache.Pod{
		UID:   "pod-uid",
		Name:  "cart-5d9-x2x4z",
		State: nodecache.Serving,
		Addr:  address.Addr(),
		Common: &nodecache.Common{
			Namespace: "shop",
			Owner:     key,
			Hints:     []nodecache.GRPCPort{{Port: address.Port(), Why: "port name"}},
		},
	})

	scheduler := schedule.New(schedule.Options{})
	collector := collect.New(collect.Options{Directory: dir, Scheduler: scheduler})
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { scheduler.Run(ctx) })
	running.Go(func() { collector.Run(ctx) })
	defer running.Wait()
	defer stop()

	if err := collector.FirstAttempts(ctx); err != nil {
		log.Fatal(err)
	}
	fmt.Println(dir.Owner(key).Knowledge, dir.Owner(key).Services())
	// Output: known [shop.v1.Cart]
}

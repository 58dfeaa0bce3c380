package xds_test

import (
	"fmt"
	"log"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"

	"github.com/fingerpost/fingerpost/xds"
)

// The version of a resource depends only on its content, so all agents agree on it.
func ExampleNewResource() {
	id := xds.ID{Type: xds.Cluster, Name: "cart", Scope: xds.NamespaceScope("shop")}
	version := func(policy clusterv3.Cluster_LbPolicy) string {
		r, err := xds.NewResource(id, &clusterv3.Cluster{Name: "cart", LbPolicy: policy})
		if err != nil {
			log.Fatal(err)
		}
		return r.Version
	}
	first := version(clusterv3.Cluster_ROUND_ROBIN)
	fmt.Println(first == version(clusterv3.Cluster_ROUND_ROBIN))
	fmt.Println(first == version(clusterv3.Cluster_RANDOM))
	// Output:
	// true
	// false
}

func ExampleTypeOf() {
	t, ok := xds.TypeOf("type.googleapis.com/envoy.config.cluster.v3.Cluster")
	fmt.Println(t, ok, t.HasWildcard())
	// Output: cds true true
}

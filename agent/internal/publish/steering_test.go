package publish_test

import (
	"net/netip"
	"testing"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/agent/internal/publish"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// publishCart publishes two pods that serve pkg.Cart.
func publishCart(t *testing.T) (_ *publish.Publisher, open func(pod string) *client.Stream) {
	directory := nodecache.New(nodecache.Options{})
	publisher, open := startPublisher(t, directory)
	owner := &nodecache.Common{
		Namespace: "shop",
		Owner:     nodecache.OwnerKey{UID: "cart"},
		Workload:  nodecache.Workload{Namespace: "shop", Kind: "ReplicaSet", Name: "cart"},
		Declared:  []nodecache.Declared{{Port: 80, Services: []string{"pkg.Cart"}}},
	}
	for _, ip := range []string{"10.0.0.1", "10.0.0.2"} {
		directory.UpsertPod(&nodecache.Pod{UID: ip, Name: ip, State: nodecache.Serving, Addr: netip.MustParseAddr(ip), Common: owner})
	}
	publisher.PublishChanges()
	return publisher, open
}

func TestSteeringIsPublishedAndWithdrawn(t *testing.T) {
	publisher, open := publishCart(t)
	web := open("web-1")
	if err := web.Subscribe(xds.Endpoint, "shop/pkg.Cart"); err != nil {
		t.Fatal(err)
	}
	expect := func(runtime map[string]any) proto.Message {
		t.Helper()
		expectRuntime(t, web, runtime)
		return receive(t, web, &endpointv3.ClusterLoadAssignment{})
	}
	usual := map[string]any{callstats.RuntimeTap: 0.0}
	biased := map[string]any{callstats.RuntimeTap: 0.0, "fingerpost.bias.shop/pkg.Cart": 2.0}
	initial, pool := expect(usual), resources.PoolID{Namespace: "shop", GRPCService: "pkg.Cart"}

	publisher.Steer(pool, &resources.Steering{Bias: 2})
	expect(biased)
	publisher.Steer(pool, nil)
	if proto.Equal(expect(usual), initial) {
		t.Error("the weights were repeated, so Envoy would restart its schedule at the same pod")
	}

	publisher.Steer(pool, &resources.Steering{Bias: 2})
	expect(biased)
	if !publisher.StopSteering() || !proto.Equal(expect(usual), initial) {
		t.Error("stopping did not restore the initial weights")
	}
	publisher.Steer(pool, &resources.Steering{Bias: 2})
	expectRuntime(t, open("web-2"), usual)
}

// Envoy closes the connections of a cluster that changes, and without an agent would then fall back to the ClusterIP.
func TestStoppingReplacesNoCluster(t *testing.T) {
	publisher, open := publishCart(t)
	pool := resources.PoolID{Namespace: "shop", GRPCService: "pkg.Cart"}
	cluster := func(pod string) *clusterv3.Cluster {
		t.Helper()
		stream := open(pod)
		expectRuntime(t, stream, map[string]any{callstats.RuntimeTap: 0.0})
		if err := stream.Subscribe(xds.Cluster, "shop/pkg.Cart"); err != nil {
			t.Fatal(err)
		}
		return receive(t, stream, &clusterv3.Cluster{})
	}
	unsteered := cluster("web-1")
	publisher.Steer(pool, &resources.Steering{Bias: resources.DefaultBias, CompareAll: true, Choices: 6})
	steered := cluster("web-2")
	if proto.Equal(steered, unsteered) {
		t.Fatal("control: the steering did not change the cluster")
	}
	publisher.StopSteering()
	if stopped := cluster("web-3"); !proto.Equal(stopped, steered) {
		t.Errorf("stopping changed the load balancer from %v to %v", steered.GetLbConfig(), stopped.GetLbConfig())
	}
}

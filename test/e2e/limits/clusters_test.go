//go:build integration

package limits_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/xds"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// The size of an ordinary workload.
const podsPerService, servicesPerPod = 3, 10

// declare makes the last pods declare gRPC services in a package, and returns their names.
func (n node) declare(pods, port int, pkg string, services int) []string {
	names := repeat(services, func(i int) string { return fmt.Sprint(pkg, ".v1.Service", i) })
	for _, p := range n.Pods[len(n.Pods)-pods:] {
		p.Annotations = map[string]string{annotations.Services: fmt.Sprint(port, "=", strings.Join(names, ","))}
	}
	return names
}

func TestCapacityOfGRPCServices(t *testing.T) {
	n, port, workloads := newNode(t), serve(t, "app"), tooMany(budget.Services, servicesPerPod)
	services := repeat(workloads, func(i int) []string {
		n.addService(fmt.Sprint("app", i), 1, port)
		return n.declare(1, port, fmt.Sprint("app", i), servicesPerPod)
	})
	n.Apply()
	sidecar := n.StartSidecar(t, "delta", "prod/web")
	callable := countWorking(t, workloads, func(i int) (bool, error) {
		service := services[i][i%servicesPerPod] // a workload's services fit together or not at all
		_, err := call(t, sidecar.Conn, service)
		works, err := worksUnless(budget.Services, codes.Unavailable, err)
		if !works && err == nil {
			_, err = call(t, n.DialAuthority(fmt.Sprint("app", i)), service)
		}
		return works, err
	})
	checkCapacity(t, n.Agent, budget.Services, callable*servicesPerPod)
}

func TestCapacityOfPreloadedClusters(t *testing.T) {
	const clustersPerService = servicesPerPod + 1 // one is for other requests
	n, port, services := newNode(t), serve(t, "app"), tooMany(budget.Preloaded, clustersPerService)
	var names []string
	for i := range services {
		n.addService(fmt.Sprint("app", i), podsPerService, port)
		names = n.declare(podsPerService, port, "shop", servicesPerPod)
	}
	n.Apply()
	sidecar := n.StartSidecar(t, "all", "prod/web")
	conns := repeat(services, func(i int) *grpc.ClientConn { return n.DialAuthority(fmt.Sprint("app", i, ".prod:80")) })
	callable := countWorking(t, services, func(i int) (bool, error) {
		_, err := call(t, conns[i], names[i%servicesPerPod])
		return worksUnless(budget.Preloaded, codes.Unavailable, err)
	})
	clusters := slices.DeleteFunc(sidecar.ClusterNames(), func(name string) bool { return !strings.HasPrefix(name, "at/") })
	if len(clusters) != callable*clustersPerService {
		t.Errorf("the sidecar has %d clusters for %d Services", len(clusters), callable)
	}
	checkCapacity(t, n.Agent, budget.Preloaded, len(clusters))
}

func TestCapacityOfRequestedNames(t *testing.T) {
	n, port, services := newNode(t), serve(t, "app"), tooMany(budget.Requested, servicesPerPod)
	names := repeat(servicesPerPod, func(i int) string { return fmt.Sprint(cart, i) })
	for i := range services {
		n.addService(fmt.Sprint("app", i), podsPerService, port)
	}
	n.Apply()
	n.StartSidecar(t, "delta", "prod/web")
	conns := repeat(services, func(i int) *grpc.ClientConn { return n.DialAuthority(fmt.Sprint("app", i, ".prod:80")) })
	callAll := func() (works []bool, worked int) {
		works, streams := make([]bool, services*servicesPerPod), streamsOf(n.Agent)
		worked = countWorking(t, len(works), func(i int) (_ bool, err error) {
			_, err = call(t, conns[i/servicesPerPod], names[i%servicesPerPod])
			works[i], err = worksUnless(budget.Requested, codes.ResourceExhausted, err)
			return works[i], err
		})
		checkStreamsLast(t, n.Agent, streams)
		return works, worked
	}
	before, worked := callAll()
	checkCapacity(t, n.Agent, budget.Requested, worked)

	n.Agent.Stop()
	n.Agent = nil
	n.Apply()
	n.Agent.WaitAccepted("prod/web", "cds")
	if after, worked := callAll(); !slices.Equal(before, after) {
		t.Errorf("after a restart of the agent, %d names work, and they are not the same", worked)
	}
}

func TestCapacityOfClients(t *testing.T) {
	n := newNode(t)
	n.addService("cart", podsPerService, serve(t, "cart"))
	n.Apply()
	bootstrap, _, _ := testbed.RunCommand(t, "bootstrap", "--format", "grpc", "--ads-socket", n.ADSSocket, "--node-id", "prod/web")
	var channels []*grpc.ClientConn
	for range tooMany(budget.Clients, 1) {
		streams := streamsOf(n.Agent)
		resolver, err := xds.NewXDSResolverWithConfigForTesting([]byte(bootstrap)) // each has its own connections to the agent
		must(t, err)
		conn := fixture.Dial(t, "xds:///cart.prod:80", grpc.WithResolvers(resolver), fixture.RestartStuckCalls())
		_, err = call(t, conn, cart)
		if status.Code(err) != codes.Unavailable {
			must(t, err)
		}
		if err != nil || len(endedStreams(n.Agent, streams)) > 0 {
			conn.Close()
			break
		}
		channels = append(channels, conn)
	}
	checkCapacity(t, n.Agent, budget.Clients, len(channels))

	t.Log("the channels within the limit get updates")
	for _, conn := range channels[documented(budget.Clients)*minPercent/100:] {
		conn.Close()
	}
	n.moveService("cart", serve(t, "moved"))
	for _, conn := range channels[:documented(budget.Clients)*minPercent/100] {
		waitReaches(t, conn, "moved")
	}
}

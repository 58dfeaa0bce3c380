//go:build integration

package publish_test

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	grpcxds "google.golang.org/grpc/xds"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds/bootstrap"
)

// dialer is a client with one connection for each name that calls can be routed by.
type dialer struct {
	kind string
	dial func(authority string) *grpc.ClientConn
}

// clients starts an Envoy and creates a proxyless client.
func (s *served) clients(t *testing.T) []dialer {
	t.Helper()
	o := bootstrap.Options{NodeID: "prod/web-1", ADSSocket: s.socket}
	text, err := bootstrap.Envoy(o)
	if err != nil {
		t.Fatal(err)
	}
	rig.StartEnvoy(t, string(text), rig.EnvoyOptions{}).WaitReady(t, testbed.Timeout)
	o.NodeID = "prod/cart-1"
	if text, err = bootstrap.GRPC(o); err != nil {
		t.Fatal(err)
	}
	resolver, err := grpcxds.NewXDSResolverWithConfigForTesting(text)
	if err != nil {
		t.Fatal(err)
	}
	return []dialer{
		{"Envoy", func(authority string) *grpc.ClientConn {
			return testbed.Dial(t, fmt.Sprintf("passthrough:127.0.0.1:%d", s.egressPort), grpc.WithAuthority(authority))
		}},
		{"gRPC", func(authority string) *grpc.ClientConn {
			return testbed.Dial(t, "xds:///"+authority, grpc.WithResolvers(resolver))
		}},
	}
}

// Ten servers run on ten nodes. Three are behind Service three, and all are behind Service ten. Servers on unreachable
// nodes keep listening, so that any call to them is counted.
func TestServersOnLostNodesGetNoCalls(t *testing.T) {
	s := serve(t)
	services := map[string][]nodecache.Endpoint{}
	var servers []*demo.Sample
	port := 0
	for i := range 10 {
		names := []string{"shop.Ten"}
		if i < 3 {
			names = []string{"shop.Ten", "shop.Three"}
		}
		server := testbed.StartServer(t, fmt.Sprint(i), port, names)
		port = server.Port()
		servers = append(servers, server)
		pod := podtest.Cached(server.Name, "rs", nodecache.OwnerKey{UID: "rs"}, netip.MustParseAddr(server.IP()))
		pod.Node = "n" + server.Name
		pod.Declared = []nodecache.Declared{{Port: uint16(port), Services: names}}
		s.directory.UpsertPod(pod)
		for _, name := range names {
			service := strings.ToLower(strings.TrimPrefix(name, "shop."))
			services[service] = append(services[service], nodecache.Endpoint{Pod: pod.UID, Addrs: []netip.Addr{pod.Addr}, Ready: true, Serving: true})
		}
	}
	for name, endpoints := range services {
		s.directory.UpsertService(&nodecache.KubeService{UID: name, Namespace: "prod", Name: name, Type: "ClusterIP", Headless: true, Selects: true, Ports: []nodecache.ServicePort{{Name: "grpc", Port: 80}}})
		s.directory.UpsertSlice(&nodecache.EndpointSlice{UID: name, Namespace: "prod", Name: name + "-1", Service: name, Ports: []nodecache.EndpointPort{{Name: "grpc", Port: uint16(port)}}, Endpoints: endpoints})
	}
	all := []string{"0", "1", "2", "3", "4", "5", "6", "7", "8", "9"}
	type caller struct {
		what, service string
		conn          *grpc.ClientConn
		servers       []string
	}
	var callers []caller
	for _, c := range s.clients(t) {
		for _, name := range []string{"three", "ten"} {
			service := "shop." + strings.ToUpper(name[:1]) + name[1:]
			of := all[:len(services[name])]
			callers = append(callers, caller{c.kind + " by Service " + name, service, c.dial(name + ".prod:80"), of})
			authority := "127.0.0.1"
			if c.kind == "gRPC" {
				authority = service
			}
			callers = append(callers, caller{c.kind + " by " + service, service, c.dial(authority), of})
		}
	}
	for _, lost := range [][]string{nil, all[:1], all[:2], all[:9], all[1:9], nil} {
		states := map[string]nodecache.NodeState{}
		for _, name := range all {
			states["n"+name] = nodecache.NodeAnswers
		}
		for _, name := range lost {
			states["n"+name] = nodecache.NodeLost
		}
		s.directory.SetNodeStates(states)
		for _, c := range callers {
			want := slices.DeleteFunc(slices.Clone(c.servers), func(name string) bool { return slices.Contains(lost, name) })
			if len(want) == 0 {
				want = c.servers // if all are unreachable, all receive calls
			}
			testbed.WaitAnsweredBy(t, c.conn, c.service, want...)
			for range 100 {
				if who, err := testbed.Call(t, c.conn, c.service); err != nil || !slices.Contains(want, who) {
					t.Fatalf("%s, where %v are lost: answered by %q: %v", c.what, lost, who, err)
				}
			}
		}
	}

	// The last server on a reachable node refuses connections.
	states := map[string]nodecache.NodeState{"n2": nodecache.NodeAnswers}
	for _, name := range append(all[:2:2], all[3:]...) {
		states["n"+name] = nodecache.NodeLost
	}
	s.directory.SetNodeStates(states)
	for _, c := range callers {
		testbed.WaitAnsweredBy(t, c.conn, c.service, "2")
	}
	servers[2].Stop()
	for _, c := range callers {
		testbed.WaitAnsweredBy(t, c.conn, c.service, slices.DeleteFunc(slices.Clone(c.servers), func(name string) bool { return name == "2" })...)
	}
}

package endpoints_test

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

const (
	clusterDomain = "cluster.local"
	cartService   = "shop.Cart"
	otherService  = "shop.Other"
)

var cart = nodecache.Name{Namespace: "prod", Name: "cart"}

// cluster builds the objects of the namespace prod in a real directory. Callers run on the node n1.
type cluster struct {
	*nodecache.Directory
	t *testing.T
}

func newCluster(t *testing.T) *cluster { return &cluster{nodecache.New(nodecache.Options{}), t} }

func (c *cluster) resolver() *endpoints.Resolver {
	return endpoints.NewResolver(c.Directory, clusterDomain, "n1")
}

// pod adds a serving pod on the node n1 with the gRPC port 50051. The name is WORKLOAD-SUFFIX, and is also the UID.
func (c *cluster) pod(name, addr string, edits ...func(*nodecache.Pod)) {
	workload, _, _ := strings.Cut(name, "-")
	p := podtest.Cached(name, workload, ownerKey(workload), ip(addr), 50051)
	for _, edit := range edits {
		edit(p)
	}
	c.UpsertPod(p)
}

func ownerKey(workload string) nodecache.OwnerKey { return nodecache.OwnerKey{UID: workload} }

func onNode(node string) func(*nodecache.Pod) { return func(p *nodecache.Pod) { p.Node = node } }

func draining(p *nodecache.Pod) { p.State = nodecache.Draining }

func notReady(p *nodecache.Pod) { p.State, p.Reason = nodecache.Absent, nodecache.ReasonNotReady }

// onNotReadyNode puts a pod on node n2 and makes it unready only because n2 is NotReady.
func onNotReadyNode(p *nodecache.Pod) {
	notReady(p)
	p.Node, p.NodeNotReady = "n2", true
}

func withPolicy(policy nodecache.Policy) func(*nodecache.Pod) {
	return func(p *nodecache.Pod) { p.Policy = &policy }
}

// service adds a Service whose port 80 is named api. It is headless if it has no ClusterIP.
func (c *cluster) service(name, clusterIP string, edits ...func(*nodecache.KubeService)) {
	s := &nodecache.KubeService{
		UID: "service-" + name, Namespace: "prod", Name: name, Type: "ClusterIP", Selects: true,
		Headless: clusterIP == "", Ports: []nodecache.ServicePort{{Name: "api", Port: 80}},
	}
	if clusterIP != "" {
		s.ClusterIPs = []netip.Addr{ip(clusterIP)}
	}
	for _, edit := range edits {
		edit(s)
	}
	c.UpsertService(s)
}

func createdIn(year int) func(*nodecache.KubeService) {
	return func(s *nodecache.KubeService) { s.Created = time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC) }
}

// slice adds an EndpointSlice that maps the port api to 50051. The name is SERVICE or SERVICE-SUFFIX.
func (c *cluster) slice(name string, es ...nodecache.Endpoint) {
	c.sliceWithPort(name, nodecache.EndpointPort{Name: "api", Port: 50051}, es...)
}

func (c *cluster) sliceWithPort(name string, port nodecache.EndpointPort, es ...nodecache.Endpoint) {
	service, _, _ := strings.Cut(name, "-")
	c.UpsertSlice(&nodecache.EndpointSlice{
		UID: "slice-" + name, Namespace: "prod", Name: name, Service: service,
		Ports: []nodecache.EndpointPort{port}, Endpoints: es,
	})
}

func ready(pod, addr string) nodecache.Endpoint {
	return nodecache.Endpoint{Pod: pod, Hostname: pod, Addrs: []netip.Addr{ip(addr)}, Ready: true, Serving: true}
}

func unready(pod, addr string) nodecache.Endpoint {
	return nodecache.Endpoint{Pod: pod, Addrs: []netip.Addr{ip(addr)}}
}

func terminating(pod, addr string) nodecache.Endpoint {
	return nodecache.Endpoint{Pod: pod, Addrs: []netip.Addr{ip(addr)}, Serving: true, Terminating: true}
}

// twoWorkloads adds the Service cart at 10.96.0.1, with the ready pods a-1 at 10.0.0.1 and b-1 at 10.0.0.2.
func (c *cluster) twoWorkloads() {
	c.pod("a-1", "10.0.0.1")
	c.pod("b-1", "10.0.0.2")
	c.service("cart", "10.96.0.1")
	c.slice("cart", ready("a-1", "10.0.0.1"), ready("b-1", "10.0.0.2"))
}

// serves commits that a workload serves the gRPC services on port 50051.
func (c *cluster) serves(workload string, services ...string) {
	port := nodecache.PortInfo{Port: 50051, State: nodecache.PortServes}
	for _, name := range services {
		port.Services = append(port.Services, nodecache.Service{Name: name})
	}
	c.commit(workload, port)
}

// answers commits that port 50051 of a workload lists no services, for the given reason.
func (c *cluster) answers(workload string, state nodecache.PortState) {
	c.commit(workload, nodecache.PortInfo{Port: 50051, State: state})
}

func (c *cluster) commit(workload string, port nodecache.PortInfo) {
	c.t.Helper()
	r, err := c.Begin(ownerKey(workload))
	if err == nil {
		err = c.Commit(r, &nodecache.Info{Ports: []nodecache.PortInfo{port}, Origin: nodecache.OriginSelf})
	}
	if err != nil {
		c.t.Fatal(err)
	}
}

func ip(text string) netip.Addr { return netip.MustParseAddr(text) }

// format prints endpoints as "10.0.0.1:50051(draining) 10.96.0.1:80(fallback)".
func format(es []endpoints.Endpoint) string {
	words := make([]string, len(es))
	for i, e := range es {
		words[i] = e.String()
		mark := func(isSet bool, text string) {
			if isSet {
				words[i] += "(" + text + ")"
			}
		}
		mark(!e.IsServing(), e.State.String())
		mark(e.NodeLost, "lost")
		mark(e.NodeNotReady, "NotReady")
		mark(e.Inherited, "inherited")
		mark(e.LastResort, "fallback")
		mark(e.TLS, "tls")
	}
	return strings.Join(words, " ")
}

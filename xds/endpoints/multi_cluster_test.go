package endpoints_test

import (
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// imported adds a slice of the Service cart, as a multi-cluster controller does.
func (c *cluster) imported(es ...nodecache.Endpoint) {
	c.UpsertSlice(&nodecache.EndpointSlice{
		Namespace: "prod", Name: "imported", Service: "cart", Imported: true,
		Ports: []nodecache.EndpointPort{{Name: "api", Port: 50051}}, Endpoints: es,
	})
}

// priorities returns the endpoints of the Service cart for a caller, in failover order.
func (c *cluster) priorities(caller endpoints.TLSCaller) string {
	target := c.resolver().ResolvePort(cart, 80)
	planner := endpoints.Planner{Locality: &endpoints.Locality{Default: nodecache.LocalityEven, Node: "n1"}}
	var all []string
	for _, g := range planner.Plan(&endpoints.Cluster{Endpoints: target.Endpoints("")}, endpoints.Client{TLS: caller}).Groups {
		all = append(all, format(g.Endpoints))
	}
	return strings.Join(all, " > ")
}

func TestEndpointsInOtherClusters(t *testing.T) {
	const local, remote, fallback = "10.0.0.1:50051", "10.1.0.1:50051", " > 10.96.0.1:80(fallback)"
	prefer := func(l nodecache.Locality) edits { return edits{func(p *nodecache.Pod) { p.Locality = l }} }
	for _, tc := range []struct {
		name     string
		pod      edits
		affinity nodecache.ClusterAffinity
		caller   endpoints.TLSCaller
		want     string
	}{
		{name: "default", want: local + " " + remote + fallback},
		{name: "locality cluster", pod: prefer(nodecache.LocalityCluster), want: local + " > " + remote + fallback},
		{name: "locality node", pod: prefer(nodecache.LocalityNode), want: local + " > " + remote + fallback},
		{name: "local affinity", affinity: nodecache.AffinityLocal, want: local + " > " + remote + fallback},
		{name: "remote affinity", affinity: nodecache.AffinityRemote, want: remote + " > " + local + fallback},
		{name: "permissive", pod: edits{permissive}, caller: endpoints.Permissive, want: local + "(tls) " + remote + fallback},
		{name: "strict", pod: edits{permissive}, caller: endpoints.Strict, want: local + "(tls)"},
		{name: "strict without local mTLS", caller: endpoints.Strict},
	} {
		for _, refs := range [][2]string{{"a-1", "far-1"}, {}} {
			c := newCluster(t)
			c.service("cart", "10.96.0.1", func(s *nodecache.KubeService) { s.ClusterAffinity = tc.affinity })
			c.pod("a-1", "10.0.0.1", tc.pod...)
			far := ready(refs[1], "10.1.0.1")
			far.Node = "n1" // of the other cluster
			c.imported(ready(refs[0], "10.0.0.1"), far)
			if got := c.priorities(tc.caller); got != tc.want {
				t.Errorf("%s, targetRefs %q: got %q, want %q", tc.name, refs, got, tc.want)
			}
		}
	}
}

func TestGlobalServiceWithoutLocalPodsUsesItsClusterIP(t *testing.T) {
	c := newCluster(t)
	c.service("cart", "10.96.0.1", func(s *nodecache.KubeService) { s.Global = true })
	c.pod("a-1", "10.0.0.1", strict, notReady)
	c.slice("cart", unready("a-1", "10.0.0.1"))
	for caller, want := range map[endpoints.TLSCaller]string{"": "10.96.0.1:80", endpoints.Permissive: "10.96.0.1:80", endpoints.Strict: ""} {
		if got := c.priorities(caller); got != want {
			t.Errorf("caller %q: got %q, want %q", caller, got, want)
		}
	}
}

func TestConnectionsToOtherClusters(t *testing.T) {
	const direct, proxied, refused = redirection.Direct, redirection.Proxied, redirection.Refused
	for _, tc := range []struct {
		appProtocol string
		previous    rule
		want        [2]redirection.Path // from permissive and strict pods
	}{
		{"grpc", rule{}, [...]redirection.Path{proxied, proxied}},
		{"mysql", rule{Tunnel: tlsCallers}, [...]redirection.Path{direct, refused}},
		{"tls", rule{Proxy: allCallers}, [...]redirection.Path{direct, direct}},
	} {
		for _, global := range []bool{false, true} {
			c := newCluster(t)
			c.service("cart", "10.96.0.1", func(s *nodecache.KubeService) { s.Global, s.Ports[0].AppProtocol = global, tc.appProtocol })
			if !global {
				c.imported(ready("far-1", "10.1.0.1"))
			}
			r, current := c.serviceRule(nil, tc.previous), redirection.Sidecar{Tunnels: true}
			got := [...]redirection.Path{r.Path(capableCallers, current), r.Path(strictCallers, current)}
			if got != tc.want {
				t.Errorf("%s, global %t: got %v, want %v", tc.appProtocol, global, got, tc.want)
			}
		}
	}
}

package calls_test

import (
	"maps"
	"net/netip"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	accesslog "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"

	"github.com/fingerpost/fingerpost/agent/internal/calls"
	"github.com/fingerpost/fingerpost/nodecache"
)

// newRoutedNode returns a node whose Services cart and app have a route. Connections to app are redirected to 127.80.0.1.
func newRoutedNode(t *testing.T) *node {
	n, clusterIP := newNode(t), netip.MustParseAddrPort("10.96.0.7:80")
	for _, name := range []string{"cart", "app"} {
		n.addService(name, true, name)
		parents := []nodecache.RouteParent{{Kind: "Service", Name: nodecache.Name{Namespace: "shop", Name: name}}}
		if err := n.directory.UpsertRoute(&nodecache.Route{UID: name, Namespace: "shop", Name: name, Parents: parents}); err != nil {
			t.Fatal(err)
		}
	}
	n.store.UpsertService(&nodecache.KubeService{
		UID: "app", Namespace: "shop", Name: "app", Type: "ClusterIP", Selects: true,
		ClusterIPs: []netip.Addr{clusterIP.Addr()}, Ports: []nodecache.ServicePort{{Name: "grpc", Port: 80}},
	})
	n.tune = func(o *calls.Options) {
		o.Destination = func(number netip.Addr) (netip.AddrPort, bool) { return clusterIP, number.String() == "127.80.0.1" }
	}
	return n
}

func TestCallsThatARouteFailsKeepTheirWorkload(t *testing.T) {
	for name, test := range map[string]struct {
		code, status, flag string
		flags              *accesslog.ResponseFlags
	}{
		"invalid rule":     {"14", "UNAVAILABLE", "", nil},
		"invalid backend":  {"14", "UNAVAILABLE", "NC", &accesslog.ResponseFlags{NoClusterFound: true}},
		"no matching rule": {"12", "UNIMPLEMENTED", "NR", &accesslog.ResponseFlags{NoRouteFound: true}},
	} {
		t.Run(name, func(t *testing.T) {
			n := newRoutedNode(t)
			a, e := n.start(), n.envoy("web")
			e.connect(a)
			e.flush(5*time.Second, series{"/" + get, "0", "", 1, 1})
			a.waitTotal(get, "OK", 1)
			call := func(authority, local string) {
				c := entry(0, "", test.code, test.flags)
				c.Request.Authority = authority
				c.CommonProperties.UpstreamCluster, c.CommonProperties.UpstreamRemoteAddress = "", nil
				c.CommonProperties.DownstreamLocalAddress = &corev3.Address{
					Address: &corev3.Address_SocketAddress{SocketAddress: &corev3.SocketAddress{Address: local}},
				}
				n.log(a, e.pod, c)
			}
			call("cart:80", "127.0.0.1")
			call("cart:80", "127.80.0.1")
			call("nowhere:80", "127.0.0.1")
			e.unrouted = true
			e.flush(10*time.Second, series{"/" + get, test.code, test.flag, 4, 4})
			call("Cart.shop", "127.0.0.1") // an entry can arrive after its counter
			e.flushUntilTotal(a, test.status, 4, series{"/" + get, test.code, test.flag, 4, 0})

			counted, logged := map[string]uint64{}, map[string]uint64{}
			for _, r := range a.Report().Rows {
				if o := r.Outcomes[0]; o.Status == test.status && (o.Reason != "" || r.Service == "") {
					counted[r.Callee.String()] += o.Minute
				}
			}
			recent, _ := a.Recent(time.Minute)
			for _, c := range recent {
				logged[c.Callee.String()]++
			}
			want := map[string]uint64{"shop/Deployment/cart": 2, "shop/Deployment/app": 1, "unknown": 1}
			if !maps.Equal(counted, want) || !maps.Equal(logged, want) {
				t.Errorf("counted %v and logged %v, want %v", counted, logged, want)
			}
		})
	}
}

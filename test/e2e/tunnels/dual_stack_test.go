//go:build integration

package tunnels_test

import (
	"net"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// addIPv6 gives a pod's interface a routed IPv6 address, which the pod's status does not have yet.
func addIPv6(n *testbed.TLSNode, p *testbed.TLSPod) string {
	prefix := "fd" + strings.ReplaceAll(p.IP, ".", ":") + "::"
	gateway, ip := net.ParseIP(prefix+"1"), net.ParseIP(prefix+"2")
	assign := func(network *harness.Network, device string, ip net.IP) {
		link, err := network.LinkByName(device)
		must(n.T, err)
		address := &netlink.Addr{IPNet: &net.IPNet{IP: ip, Mask: net.CIDRMask(64, 128)}, Flags: unix.IFA_F_NODAD}
		must(n.T, network.AddrAdd(link, address))
	}
	n.Network.Sysctl(n.T, "ipv6/conf/all/forwarding", "1")
	assign(n.Network, p.Link, gateway)
	assign(p.Network, "eth0", ip)
	must(n.T, p.Network.RouteAdd(&netlink.Route{Gw: gateway}))
	return ip.String()
}

func TestMTLSReachesServersThatListenInTheOtherFamily(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	cart := serveEcho(t, n.NewPod("cart-1-a", mtls.Strict, declare(5432)), 5432)
	ipv6 := addIPv6(n, cart)
	testbed.ServeInNetwork(t, cart.Network, "cart-1-a", "["+ipv6+"]:50051", cartService)
	cart.Pod = n.API.SetReady(t, cart.Pod, true, cart.IP, ipv6)
	service := n.Expose("cart", servicePort("grpc", 50051), cart.StartSidecar())
	web := n.NewPod("web-1-a", mtls.Strict).StartSidecar()
	waitConnected(t, web, cart.IP+":5432", tunneled)

	testbed.WaitAnsweredBy(t, web.Dial(service+":50051"), cartService, "cart-1-a")
	testbed.WaitAnsweredBy(t, web.Dial(cart.IP+":50051"), cartService, "cart-1-a") // through a tunnel
	addIPv6(n, web)
	waitConnected(t, web, "["+ipv6+"]:5432", tunneled)
}

//go:build integration

package mtls_test

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds/resources"
)

func TestOneClusterHasEndpointsWithTLSAndWithout(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	old, moved := startServer(n, "cart-1-a", mtls.Disabled, cartService), startServer(n, "cart-2-a", mtls.Permissive, cartService)
	clusterIP := n.AddService("cart", old, moved)
	web, legacy := n.NewPod("web-1-a", mtls.Permissive).StartSidecar(), n.NewPod("legacy-1-a", mtls.Disabled).StartSidecar()
	restricted := n.NewPod("web-2-a", mtls.Permissive)
	restricted.Bootstrap.AgentAddress = n.Address
	restricted.StartSidecar()

	for _, conn := range []*grpc.ClientConn{web.Sidecar.Conn, n.DialSidecar(t, web.Network, "cart:80"), web.Dial(clusterIP), restricted.Sidecar.Conn} {
		waitSeenAs(t, conn, cartService, map[string]string{"cart-1-a": plaintext, "cart-2-a": "web"})
	}
	waitSeenAs(t, legacy.Sidecar.Conn, cartService, map[string]string{"cart-1-a": plaintext, "cart-2-a": plaintext})
	if config := fmt.Sprint(legacy.Sidecar.ConfigDump()); strings.Contains(config, "transport_sockets.tls") {
		t.Errorf("a sidecar without TLS has a TLS socket: %s", config)
	}
	web.Sidecar.CheckInSync()
	waitOutput(n, "proxies", `web-1-a .* permissive`)
	waitOutput(n, "top --by revision", `TLS`, `cart-2 +\S+ +100\S* +[\d.]+ ?%`)
	waitOutput(n, "explain call -o wide /shop.v1.Cart/Say --from "+web.ID, `mTLS to 1 of 2`, `plaintext to \S+/cart-1-a`)
	waitOutput(n, "explain call -o wide /shop.v1.Cart/Say --from "+legacy.ID, `plaintext: the call does not go through a sidecar with mTLS`)

	// A connection to the pod IP would be a tunnel, in which no sidecar sees the header.
	toMoved := n.DialSidecar(t, web.Network, n.AddService("moved", moved))
	waitSeenAs(t, toMoved, cartService, map[string]string{"cart-2-a": "web"})
	var header metadata.MD
	forged := metadata.AppendToOutgoingContext(testbed.WithTimeout(t), clientCert, "URI="+mtls.URIPrefix+"kube-system/sa/admin")
	_, err := demo.Say(forged, toMoved, cartService, grpc.Header(&header))
	if seen := strings.Join(header["caller"], ","); err != nil || strings.Contains(seen, "admin") || !strings.HasSuffix(seen, "/sa/web") {
		t.Errorf("with a forged header the server sees %q: %v", seen, err)
	}
}

// A sidecar keeps accepting connections after its application has stopped, until Kubernetes notices.
func TestCallsToAStoppedApplicationGoToAnotherPod(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	a := startServer(n, "cart-1-a", mtls.Permissive, cartService)
	b := startServer(n, "cart-1-b", mtls.Permissive, cartService)
	web := n.NewPod("web-1-a", mtls.Permissive).StartSidecar()
	waitSeenAs(t, web.Sidecar.Conn, cartService, map[string]string{"cart-1-a": "web", "cart-1-b": "web"})
	answered, stop := callEncrypted(t, web.Sidecar.Conn, cartService)
	defer stop()
	testbed.WaitMoreCalls(t, answered)
	a.Server.GracefulStop()
	testbed.WaitMoreCalls(t, answered)
	stop()

	b.Server.GracefulStop()
	var trailer metadata.MD
	if _, err := testbed.Call(t, web.Sidecar.Conn, cartService, grpc.Trailer(&trailer)); err == nil || trailer[resources.RetryHeader] != nil {
		t.Errorf("without any server the application gets %v: %v", trailer, err)
	}
}

// The new pod belongs to the same workload, and the caller receives both changes together, so only the server name
// differs.
func TestPodAtTheAddressOfADeletedOneIsNotCalledByTheOldName(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	old := startServer(n, "cart-1-a", mtls.Permissive, cartService)
	web := n.NewPod("web-1-a", mtls.Permissive)
	cutOff := linkAgent(t, n, web)
	web.StartSidecar()
	waitSeenAs(t, web.Sidecar.Conn, cartService, map[string]string{"cart-1-a": "web"})

	cutOff(true)
	old.Sidecar.Stop()
	// The agent still attributes the address to the old pod.
	successor := n.NewPodAt("cart-1-b", mtls.Permissive, old.IP)
	n.API.SetStatus(t, n.API.NS, "cart-1-b", func(s *corev1.PodStatus) { s.PodIP, s.PodIPs = "", nil })
	successor.StartSidecarEarly()
	n.Agent.WaitLogged("client node.id does not match its authenticated pod")
	n.API.Remove(t, old.Pod)
	n.API.SetReady(t, successor.Pod, false, successor.IP)
	successor.Sidecar.WaitReady(t, testbed.Timeout)
	successor.Serve(cartService, echoCaller)
	if certs := successor.Sidecar.Admin(t, "/certs"); strings.Contains(certs, string(old.Pod.UID)) || !strings.Contains(certs, string(successor.Pod.UID)) {
		t.Errorf("the new pod has the certificates %s", certs)
	}
	if pod, err := testbed.Call(t, web.Sidecar.Conn, cartService); err == nil || successor.Server.Calls(cartService) > 0 {
		t.Errorf("a call for the deleted pod was answered by %q: %v", pod, err)
	}
	if refused := web.Sidecar.Stats("ssl.fail_verify_san&usedonly"); len(refused) == 0 {
		t.Errorf("the caller has counted no wrong name: %v", web.Sidecar.Stats("ssl"))
	}

	rig.Eventually(t, testbed.Timeout, func() error {
		if services := n.Agent.Run("services", "-o", "json"); !strings.Contains(services, successor.ID) {
			return fmt.Errorf("the new pod is no endpoint: %s", services)
		}
		return nil
	})
	cutOff(false)
	waitSeenAs(t, web.Sidecar.Conn, cartService, map[string]string{"cart-1-b": "web"})
}

// linkAgent connects the pod's sidecar to the agent through a symbolic link, and returns a function that removes or
// restores the link.
func linkAgent(t *testing.T, n *testbed.TLSNode, p *testbed.TLSPod) (cutOff func(bool)) {
	p.Bootstrap.ADSSocket = n.ADSSocket + ".link"
	cutOff = func(cut bool) {
		if cut {
			must(t, os.Remove(p.Bootstrap.ADSSocket))
			n.RestartAgent()
		} else {
			must(t, os.Symlink(n.ADSSocket, p.Bootstrap.ADSSocket))
		}
	}
	cutOff(false)
	return cutOff
}

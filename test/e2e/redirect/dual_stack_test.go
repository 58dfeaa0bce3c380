//go:build integration

package redirect_test

import (
	"fmt"
	"io"
	"net"
	"regexp"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

func TestDualStackServersMayListenInOneFamily(t *testing.T) {
	n := testbed.NewRedirectNode(t)
	c := n.NewCaller("one-1-a", "10.77.6.1")
	networks := []*harness.Network{n.Network, c.Network} // the caller has no IPv6 route, so it hosts those addresses
	var pods []*corev1.Pod
	for i, id := range []string{"users-1-ipv4", "users-1-ipv6"} {
		ips := []corev1.PodIP{{IP: fmt.Sprint("10.77.5.", i+1)}, {IP: fmt.Sprint("fd00:77::", i+1)}}
		for family, network := range networks {
			network.Claim(t, ips[family].IP)
		}
		testbed.ServeInNetwork(t, networks[i], id, net.JoinHostPort(ips[i].IP, "50051"), "shop.Users")
		pods = append(pods, n.Add(testbed.NewPod(id, ips[0].IP, 50051)))
		pods[i].Status.PodIPs = ips
	}
	n.AddService("users", []string{"10.96.0.10", "fd00:96::10"}, pods...)
	slice := lastSlice(n).DeepCopy()
	slice.Name, slice.AddressType = "users-ipv6", discoveryv1.AddressTypeIPv6
	for i, pod := range pods {
		slice.Endpoints[i].Addresses = []string{pod.Status.PodIPs[1].IP}
	}
	n.Objects = append(n.Objects, slice)
	n.StartHostServer("directly", "10.96.0.10:80", "shop.Users")
	c.Network.Claim(t, "fd00:96::10")
	n.AddService("front", []string{"10.96.0.11"})
	n.Network.Claim(t, "10.96.0.11")
	n.Objects = append(n.Objects, testbed.NewRoute(t, "GRPCRoute", "prod", "front", "front", `
  - backendRefs: [{name: users, port: 80}]
`))
	n.StartRedirectingAgent()
	c.StartSidecar()
	for _, addr := range []string{"10.96.0.10:80", "[fd00:96::10]:80", "10.96.0.11:80"} {
		WaitAnsweredBy(c, addr, "shop.Users", "users-1-ipv4 users-1-ipv6")
	}

	// Another protocol passes through to the ClusterIP, whose IPv4 server starts with its SETTINGS frame.
	conn, err := c.Network.Dial(testbed.WithTimeout(t), "tcp", "[fd00:96::10]:80")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(testbed.Timeout))
	if _, err := conn.Write([]byte{0}); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(conn, make([]byte, 9)); err != nil {
		t.Errorf("the passed-through connection failed: %v", err)
	}
}

func TestGRPCIsDetectedOverIPv6(t *testing.T) {
	n, one := dualStackShop(t)
	for _, p := range n.Pods {
		p.Spec.Containers[0].Ports[0].Name = ""
	}
	n.Objects = testbed.NewService("users", 0, "", n.Pods[:2]...)
	n.Objects[0].(*corev1.Service).Spec.ClusterIPs = []string{"10.96.0.10", "fd00:96::10"}
	n.StartRedirectingAgent("--balance-detected-ports")
	one.StartSidecar()

	conn := openChannel(one, users6, "directly", nil)
	WaitAnsweredBy(one, users6, "shop.Users", "users-1-a users-1-b")
	waitCalling(t, func() error { return conn.reaches("users-1-b") })
}

func TestFirstCallsOverIPv6LoadTheirRules(t *testing.T) {
	n := testbed.NewRedirectNode(t)
	c := n.NewCaller("one-1-a", "10.77.6.1")
	n.AddService("users", []string{"10.96.0.10"}, n.ServeAt("users-1-a", "10.77.5.1", "shop.Users"))
	n.AddService("front", []string{"fd00:96::11"})
	n.Objects = append(n.Objects, testbed.NewRoute(t, "GRPCRoute", "prod", "front", "front", `
  - backendRefs: [{name: users, port: 80}]
`))
	n.AddService("back", []string{"fd00:96::12"})
	n.Objects = append(n.Objects, testbed.NewRoute(t, "GRPCRoute", "prod", "back", "back", `
  - backendRefs: [{name: users, port: 80}]
`))
	n.EditBootstrap = func(b map[string]any) {
		b["node"].(map[string]any)["metadata"].(map[string]any)["fingerpost.dev/ipv6"] = "true"
	}
	a := n.StartRedirectingAgent("--preload-no-routes")
	c.StartSidecar()
	rig.Eventually(t, testbed.Timeout, func() error {
		conn, err := c.Network.Dial(t.Context(), "tcp", "[fd00:96::11]:80") // fails until it is redirected
		if err == nil {
			err = conn.Close()
		}
		return err
	})
	for _, address := range []string{"[fd00:96::11]:80", fmt.Sprint("[::1]:", n.EgressPort)} {
		if who, err := testbed.Call(t, c.Dial(address, "[fd00:96::12]:80"), "shop.Users"); who != "users-1-a" {
			t.Errorf("the first call to %s reached %q: %v", address, who, err)
		}
	}
	rig.Eventually(t, testbed.Timeout, func() error {
		_, text, err := a.Get("/metrics")
		if series := regexp.MustCompile(`(?m)^grpc_client_calls_total.*`).FindAllString(text, -1); len(series) != 1 || !strings.HasSuffix(series[0], " 2") {
			return fmt.Errorf("the calls are counted as %q: %w", series, err)
		}
		return nil
	})
}

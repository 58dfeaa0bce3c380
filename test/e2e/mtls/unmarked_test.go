//go:build integration

package mtls_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

func TestTunneledUnmarkedPortIsListedUntilItsCommandHasRun(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	server := n.NewPod("cart-1-a", mtls.Strict, func(p *corev1.Pod) { p.Spec.Containers[0].Ports[0].Name = "api" })
	server.StartSidecar().Serve("shop.Cart")
	client := n.NewPod("web-1-a", mtls.Strict).StartSidecar()
	objects := testbed.NewService("cart", 0, "api", server.Pod)
	service, slice := objects[0].(*corev1.Service), objects[1].(*discoveryv1.EndpointSlice)
	service.Namespace, service.UID, service.Spec.ClusterIP, slice.Namespace = n.API.NS, "", "", n.API.NS
	service, err := n.API.Client.CoreV1().Services(n.API.NS).Create(t.Context(), service, metav1.CreateOptions{})
	if err == nil {
		_, err = n.API.Client.DiscoveryV1().EndpointSlices(n.API.NS).Create(t.Context(), slice, metav1.CreateOptions{})
	}
	if err != nil {
		t.Fatal(err)
	}
	unmarked := func() (ports []agent.UnmarkedPortView) {
		for _, p := range testbed.Query[[]agent.ProxyView](t, n.Agent, "proxies") {
			ports = append(ports, p.Unmarked...)
		}
		return ports
	}
	rig.Eventually(t, testbed.Timeout, func() error {
		if _, err := testbed.Call(t, client.Dial(server.IP+":50051"), "shop.Cart"); err != nil {
			return err
		}
		if ports := unmarked(); len(ports) != 1 || ports[0].Object != "service/"+service.Name || ports[0].Port != 80 {
			return fmt.Errorf("the unmarked ports are %v", ports)
		}
		return nil
	})

	shell := exec.CommandContext(t.Context(), "sh", "-c", unmarked()[0].Command)
	path := filepath.Dir(harness.Tool(t, "kubectl")) + ":" + os.Getenv("PATH")
	shell.Env = []string{"PATH=" + path, "KUBECONFIG=" + n.API.Kubeconfig, "HOME=" + t.TempDir()}
	if out, err := shell.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", shell, err, out)
	}
	rig.Eventually(t, testbed.Timeout, func() error {
		if len(unmarked()) > 0 || n.Agent.ProviderIn(n.API.NS, "shop.Cart") == "" {
			return errors.New("the port is still unmarked, or its service was not discovered")
		}
		return nil
	})
}

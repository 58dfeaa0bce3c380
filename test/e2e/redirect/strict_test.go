//go:build integration

package redirect_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// Enforcement depends only on the cached pod, so this test's sidecar needs no certificate.
func TestStrictModeHoldsWithAndWithoutAnAgent(t *testing.T) {
	const server, metrics, users = "10.77.6.2:50051", "10.77.6.2:9090", "10.96.0.10:80"
	n, stranger, strict := redirectedShop(t)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(n.Network.Do(func() error { return os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0) }))
	pod := n.Pods[len(n.Pods)-1]
	pod.Annotations["fingerpost.dev/plaintext-ports"] = "9090"
	pod.Spec.Containers[0].Ports = append(pod.Spec.Containers[0].Ports, corev1.ContainerPort{Name: mtls.PortName, ContainerPort: mtls.Port})
	a := n.StartRedirectingAgent("--reset=false") // only strict mode may end the connection that bypasses the sidecar
	a.WaitPart("strict", "on")
	for _, addr := range []string{server, metrics} {
		must(strict.Network.Do(func() error {
			s, err := demo.StartSample("strict", addr, []string{"shop.Caller"})
			if err == nil {
				t.Cleanup(s.Stop)
			}
			return err
		}))
	}
	in, out := stranger.Dial(server, "two"), strict.Dial(users, "users")
	inbound, err1 := demo.Chat(testbed.WithTimeout(t), in, "shop.Caller")
	outbound, err2 := demo.Chat(testbed.WithTimeout(t), out, "shop.Users")
	must(errors.Join(err1, err2))
	strict.StartSidecar()
	testbed.CheckStreamStays(t, inbound, "strict")
	testbed.CheckStreamStays(t, outbound, "directly")

	waitEnforced := func() {
		t.Helper()
		rig.Eventually(t, testbed.Timeout, func() error {
			if pods := a.Metric(`fingerpost_strict_pods{enforced="true"}`); pods != "1" {
				return fmt.Errorf("%s pods are strict; the part is %s", pods, a.Status().Parts["strict"])
			}
			return nil
		})
	}
	pod.Labels[mtls.Label] = mtls.Strict
	n.Write()
	waitEnforced()
	for _, stream := range []*demo.Stream{inbound, outbound} {
		if answer, err := stream.Ask("hello"); status.Code(err) != codes.Unavailable {
			t.Fatalf("a plaintext stream is answered %q, %v", answer, err)
		}
	}
	must(errors.Join(in.Close(), out.Close()))

	strict.Envoy.Stop()
	check := func() {
		t.Helper()
		stranger.CheckDropped(server)
		WaitAnsweredBy(stranger, metrics, "shop.Caller", "strict")
		probe, err := n.Network.Dial(testbed.WithTimeout(t), "tcp", server)
		must(err)
		probe.Close()
		if _, err := strict.Network.Dial(testbed.WithTimeout(t), "tcp", users); !errors.Is(err, unix.ECONNREFUSED) {
			t.Fatalf("a connection of the strict pod without its sidecar: %v", err)
		}
	}
	check()
	a.Kill()
	check()
	old := n.StartRedirectingAgent()
	check()
	a = n.StartInstance(t, "--source", n.Source(), "--redirect", "--redirect-cgroup", n.PodsCgroup, "--redirect-dir", n.PinDir).WaitReady()
	check()
	waitEnforced()
	old.Stop()
	check()

	pod.Labels[mtls.Label] = mtls.Permissive
	n.Write()
	WaitAnsweredBy(strict, users, "shop.Users", "directly")
	WaitAnsweredBy(stranger, server, "shop.Caller", "strict")

	n.Pods = n.Pods[:len(n.Pods)-1]
	n.Write()
	a.WaitPart("strict", "on: no mTLS pods")
	if _, err := os.Stat(filepath.Join(n.PinDir, "strict")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the programs stay on a node without TLS: %v", err)
	}
}

//go:build integration

// Package platforms_test runs load balancing and strict mode in the network layouts of common CNI plugins, and across
// agent upgrades. The tests need no API server, so that make test-kernels can also run them in each guest.
package platforms_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

func TestMain(m *testing.M) { testbed.Main(m) }

const (
	service   = "shop.Users"
	clusterIP = "10.96.0.10:80"
	vaultAddr = "10.77.6.4:50051"
)

// node has a Service with two server pods, a client pod and a strict pod, each in a network namespace and a cgroup.
type node struct {
	*testbed.RedirectNode
	layout        layout
	client, vault *testbed.Caller
	stranger      *testbed.Caller // has no sidecar
}

func newNode(t *testing.T, l layout) *node {
	n := &node{RedirectNode: testbed.NewRedirectNode(t), layout: l}
	for name, value := range map[string]string{"ip_forward": "1", "conf/all/rp_filter": "0", "conf/default/rp_filter": "0"} {
		n.must(n.Network.Do(func() error { return os.WriteFile("/proc/sys/net/ipv4/"+name, []byte(value), 0) }))
	}
	if l.prepare != nil {
		l.prepare(n)
	}
	var servers []*corev1.Pod
	for i, id := range []string{"users-1-a", "users-1-b"} {
		pod, server := n.addPod(id, fmt.Sprint("10.77.6.", 1+i), service)
		testbed.ServeInNetwork(t, server.Network, id, testbed.AddressOf(pod), service)
		servers = append(servers, pod)
	}
	n.AddService("users", []string{"10.96.0.10"}, servers...)
	_, n.client = n.addPod("client-1-a", "10.77.6.3", "shop.Client")
	_, n.stranger = n.addPod("other-1-a", "10.77.6.5", "shop.Other")

	var vault *corev1.Pod
	vault, n.vault = n.addPod("vault-1-a", "10.77.6.4", "shop.Vault")
	vault.Labels[mtls.Label] = mtls.Strict
	ports := &vault.Spec.Containers[0].Ports
	*ports = append(*ports, corev1.ContainerPort{Name: mtls.PortName, ContainerPort: mtls.Port})
	testbed.ServeInNetwork(t, n.vault.Network, vault.Name, vaultAddr, "shop.Vault")
	n.Write()
	return n
}

// addPod adds a pod that declares a gRPC service. Its cgroup is named as the layout's cgroup driver names it.
func (n *node) addPod(id, addr, service string) (*corev1.Pod, *testbed.Caller) {
	pod := testbed.NewPod(id, addr, 50051)
	pod.UID, pod.Annotations = uuid.NewUUID(), map[string]string{"fingerpost.dev/services": "50051=" + service}
	c := &testbed.Caller{
		RedirectNode: n.RedirectNode, Namespace: pod.Namespace, ID: id, Network: harness.NewNetwork(n.T),
		Cgroup: harness.PodCgroup(n.T, n.PodsCgroup, n.layout.driver, string(pod.UID)).Dir,
	}
	n.layout.connect(n, "v"+id, c.Network, addr)
	return n.Add(pod), c
}

func (n *node) must(err error) {
	n.T.Helper()
	if err != nil {
		n.T.Fatal(err)
	}
}

// ip runs the command ip in a network namespace.
func (n *node) ip(in *harness.Network, format string, args ...any) {
	n.T.Helper()
	cmd := exec.Command("ip", strings.Fields(fmt.Sprintf(format, args...))...)
	cmd.Stderr = os.Stderr
	n.must(in.Do(cmd.Run))
}

// startAgent starts an agent that takes over from the running one, if there is one. The command is the agent's binary,
// or a wrapper that ends with it.
func (n *node) startAgent(command ...string) *testbed.Agent {
	n.T.Helper()
	args := n.AgentArgs("--takeover", "--source", n.Source(), "--redirect", "--redirect-cgroup", n.PodsCgroup, "--redirect-dir", n.PinDir)
	a := n.StartAgentCommand(n.T, exec.Command(command[0], append(command[1:], args...)...))
	n.UseOwnSocket(n.T, a)
	return a.WaitReady()
}

// waitBalanced waits until the calls on one new connection to the ClusterIP reach both server pods.
func (n *node) waitBalanced() {
	n.T.Helper()
	rig.Eventually(n.T, testbed.Timeout, n.checkBalanced)
}

func (n *node) checkBalanced() error {
	conn := testbed.DialFrom(n.T, n.client.Network, clusterIP)
	defer conn.Close()
	answers := map[string]int{}
	for range 10 {
		pod, err := testbed.Call(n.T, conn, service)
		if err != nil {
			return err
		}
		answers[pod]++
	}
	if answers["users-1-a"] == 0 || answers["users-1-b"] == 0 {
		return fmt.Errorf("the calls on one connection were answered by %v", answers)
	}
	return nil
}

// waitHealthy waits until the agent redirects and enforces strict mode, and checks that plaintext is dropped.
func (n *node) waitHealthy(a *testbed.Agent) {
	n.T.Helper()
	a.WaitPart("redirect", "on")
	a.WaitPart("strict", "on")
	n.waitBalanced()
	n.stranger.CheckDropped(vaultAddr)
	a.Run("status", "--check")
}

// eachPin calls f for each pinned map and link.
func (n *node) eachPin(f func(path string) error) {
	n.must(filepath.WalkDir(n.PinDir, func(path string, e os.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		return f(path)
	}))
}

//go:build integration

package tlsclients_test

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/controller/controllertest"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/xds/bootstrap"
)

const gateway = "169.254.1.1" // the host's address in the network of every pod

// node is node n1 of a cluster with a controller. This process's network namespace acts as its host network.
type node struct {
	*testbed.Node
	t              *testing.T
	api            *testbed.Cluster
	control        *controllertest.Cluster
	controller     *controllertest.Controller
	stopController func()
	host           *harness.Network
	address        string // the node's IP address
	agentDir       string // what the kubelet mounts into the agent
	stateDir       string
	kubeconfig     string
	pods           int
}

var nodes int

func newNode(t *testing.T) *node {
	t.Helper()
	nodes++
	n := newNodeAt(t, fmt.Sprintf("10.98.%d.1", nodes))
	n.host.Claim(t, gateway)
	return n
}

func newNodeAt(t *testing.T, address string) *node {
	t.Helper()
	api := harness.SharedAPIServer(t)
	n := &node{
		Node: testbed.NewNode(t), t: t, api: testbed.NewClusterIn(t, api), control: controllertest.NewCluster(t, api),
		host: harness.ThisNetwork(t), address: address, stateDir: t.TempDir(),
	}
	n.host.Claim(t, n.address)
	n.controller, n.stopController = n.control.StartControllerAs(n.control.Config)
	n.control.WaitReady(n.controller)
	pod := n.control.Pod(n.control.Namespace, "agent", controllertest.AgentAccount, "n1", n.address)
	n.agentDir = n.control.AgentDir(n.control.Token(pod))
	n.kubeconfig = n.api.AgentKubeconfig()
	return n
}

// start starts an agent that serves xDS over TLS.
func (n *node) start(args ...string) *testbed.Agent {
	n.t.Helper()
	cmd := exec.Command(testbed.Program, n.AgentArgs(append([]string{
		"--source", "kube", "--kubeconfig", n.kubeconfig, "--state-dir", n.stateDir,
		"--client-address", net.JoinHostPort(n.address, fmt.Sprint(protocol.AgentPort)),
		"--controller-address", n.controller.Address(), "--controller-dir", n.agentDir,
	}, args...)...)...)
	cmd.Env = append(os.Environ(), "POD_NAMESPACE="+n.control.Namespace)
	return n.StartAgentCommand(n.t, cmd)
}

// serve starts a pod that serves a gRPC service.
func (n *node) serve(id, service string) *corev1.Pod {
	n.t.Helper()
	n.pods++
	address := fmt.Sprintf("%s%d", strings.TrimSuffix(n.address, "1"), 100+n.pods)
	n.host.Claim(n.t, address)
	s, err := demo.StartSample(id, net.JoinHostPort(address, "0"), []string{service})
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(s.Stop)
	return n.api.Create(testbed.NewPod(id, "", s.Port()), address)
}

// caller is a pod that cannot mount the agent's sockets.
type caller struct {
	*node
	pod     *corev1.Pod
	id      string           // NAMESPACE/NAME
	network *harness.Network // the host's, if the node has an IPv6 address
	dir     string           // its projected volume
}

func (n *node) newCaller(name string) *caller {
	n.t.Helper()
	n.pods++
	address := fmt.Sprintf("%s%d", strings.TrimSuffix(n.address, "1"), 100+n.pods)
	network := n.host
	if netip.MustParseAddr(address).Is4() {
		network = harness.NewNetwork(n.t)
		n.host.Wire(n.t, fmt.Sprintf("v%d-%d", nodes, n.pods), network, address)
		network.Default(n.t, gateway)
	}
	pod := n.control.Pod(n.api.NS, name, "shop", "n1", n.address)
	pod = n.control.SetReady(n.t, pod, true, address)
	n.t.Cleanup(func() { n.control.Remove(n.t, pod) })
	dir, err := os.MkdirTemp("", "fp-")
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { os.RemoveAll(dir) })
	c := &caller{node: n, pod: pod, id: n.api.NS + "/" + name, network: network, dir: dir}
	c.project(n.control.Token(pod))
	return c
}

// project writes the pod's volume, as the kubelet does.
func (c *caller) project(token string) {
	c.t.Helper()
	bundle, err := os.ReadFile(filepath.Join(c.agentDir, protocol.CAKey))
	if err != nil {
		c.t.Fatal(err)
	}
	files := map[string][]byte{bootstrap.TokenFile: []byte(token)}
	for name, text := range protocol.BundleData(bundle) {
		files[name] = []byte(text)
	}
	harness.ProjectVolume(c.t, c.dir, files)
}

func (c *caller) bootstrap(format string, more ...string) string {
	c.t.Helper()
	conf, errs, code := testbed.RunCommand(c.t, append([]string{"bootstrap", "--format", format, "--node-id", c.id,
		"--agent-address", c.address, "--ads-socket", filepath.Join(c.dir, "ads.sock")}, more...)...)
	if code != 0 || errs != "" {
		c.t.Fatalf("fingerpost bootstrap: exit %d, %s", code, errs)
	}
	return conf
}

// startSidecar starts the pod's Envoy, and returns a connection of the application to it.
func (c *caller) startSidecar() (*harness.Envoy, *grpc.ClientConn) {
	c.t.Helper()
	conf := c.bootstrap("envoy", "--admin-socket-envoy", filepath.Join(c.dir, "admin.sock"))
	return harness.StartEnvoy(c.t, conf, harness.EnvoyOptions{Network: c.network}), c.DialSidecar(c.t, c.network, "")
}

// launchRedirectedSidecar is like startRedirectedSidecar, but does not wait for the listeners.
func (c *caller) launchRedirectedSidecar(cgroup string) *harness.Envoy {
	c.t.Helper()
	const user = 15001
	if err := os.Chown(c.dir, user, user); err != nil {
		c.t.Fatal(err)
	}
	conf := c.bootstrap("envoy", "--redirect", "--admin-socket-envoy", filepath.Join(c.dir, "admin.sock"))
	return harness.StartEnvoy(c.t, conf, harness.EnvoyOptions{Network: c.network, Cgroup: cgroup, User: user})
}

// startRedirectedSidecar starts an Envoy that listens for redirected connections, under a different UID than the
// application.
func (c *caller) startRedirectedSidecar(cgroup string) {
	c.t.Helper()
	e := c.launchRedirectedSidecar(cgroup)
	e.WaitFor(c.t, testbed.Timeout, func() error {
		if body, err := e.Get("/listeners"); err != nil || !strings.Contains(body, "capture::0.0.0.0:15002") {
			return fmt.Errorf("listeners: %w, %s", errors.Join(err), body)
		}
		return nil
	})
	e.WaitReady(c.t, testbed.Timeout) // a starting Envoy lists its listeners before it listens
}

// application is a proxyless gRPC client in the pod.
type application struct {
	t   *testing.T
	in  io.Writer
	out *bufio.Scanner
}

// startApplication starts a binary with the injected bootstrap, expanding the variable as the kubelet would.
func (c *caller) startApplication(program ...string) *application {
	c.t.Helper()
	conf, err := bootstrap.GRPC(bootstrap.Options{NodeID: c.id, AgentAddress: bootstrap.NodeAddress, ADSSocket: filepath.Join(c.dir, "ads.sock")})
	if err != nil {
		c.t.Fatal(err)
	}
	cmd := exec.Command(program[0], program[1:]...)
	cmd.Env = append(os.Environ(), applicationEnv+"=1", bootstrap.EnvCallCreds+"=true",
		"GRPC_XDS_BOOTSTRAP_CONFIG="+strings.ReplaceAll(string(conf), bootstrap.NodeAddress, c.address))
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	in, err := cmd.StdinPipe()
	if err != nil {
		c.t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		c.t.Fatal(err)
	}
	if err := c.network.Start(cmd); err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() {
		_ = in.Close()
		_ = cmd.Wait()
	})
	return &application{c.t, in, bufio.NewScanner(out)}
}

// call calls a service, and returns "ok" with the responding pod, or the error.
func (a *application) call(service string) string {
	a.t.Helper()
	if _, err := fmt.Fprintf(a.in, "probe xds:///%s /%[1]s/Say\n", service); err != nil || !a.out.Scan() {
		a.t.Fatalf("the application has ended: %v", err)
	}
	return a.out.Text()
}

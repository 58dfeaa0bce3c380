package testbed

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/host/cgroupfs"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/xds/bootstrap"
)

// RedirectNode is a node whose agent redirects connections. Its host has a network
// namespace, and its pods have cgroups below PodsCgroup. This process moves into PodsCgroup
// too, so tests with a RedirectNode must not run in parallel.
type RedirectNode struct {
	*Node
	*Manifest
	T          *testing.T
	RootCgroup string      // the topmost cgroup of the node
	PodsCgroup string      // the parent of the cgroups of its pods
	PinDir     string      // where the agent pins BPF maps and programs
	Reflection *Reflection // shared by all servers
}

// NewRedirectNode returns a node that is set up for redirection. It requires root.
func NewRedirectNode(t *testing.T) *RedirectNode {
	t.Helper()
	n := &RedirectNode{Node: NewNode(t), Manifest: NewManifest(t), T: t, Reflection: NewReflection()}
	n.Network = harness.NewNetwork(t)
	n.Network.Claim(t, podGateway)
	if err := os.Chmod(filepath.Dir(filepath.Dir(n.ADSSocket)), 0o755); err != nil { // sidecars are not root
		t.Fatal(err)
	}
	root, own := ownCgroup(t)
	var err error
	if n.RootCgroup, err = os.MkdirTemp(root, "fingerpost-test-"); err != nil {
		t.Fatalf("redirection tests require root and a dedicated cgroup: %v", err)
	}
	n.PodsCgroup = filepath.Join(n.RootCgroup, "kubepods")
	if err := os.Mkdir(n.PodsCgroup, 0o755); err != nil {
		t.Fatal(err)
	}
	enter := func(dir string) error { return os.WriteFile(filepath.Join(dir, "cgroup.procs"), []byte("0"), 0) }
	t.Cleanup(func() {
		if err := errors.Join(enter(own), os.Remove(n.PodsCgroup), os.Remove(n.RootCgroup)); err != nil {
			t.Error(err)
		}
	})
	if err := enter(n.PodsCgroup); err != nil {
		t.Fatal(err)
	}
	bpffs := t.TempDir()
	if err := unix.Mount("bpf", bpffs, "bpf", 0, ""); err != nil {
		t.Fatalf("redirection tests require root and a BPF file system: %v", err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(bpffs, 0); err != nil {
			t.Error(err)
		}
	})
	n.PinDir = filepath.Join(bpffs, "fingerpost")
	return n
}

// StartRedirectingAgent starts an agent, and waits until it redirects connections.
func (n *RedirectNode) StartRedirectingAgent(more ...string) *Agent {
	n.T.Helper()
	a := n.StartAgent(n.T, append([]string{"--source", n.Write().Source(), "--redirect", "--redirect-cgroup", n.PodsCgroup, "--redirect-dir", n.PinDir}, more...)...).WaitReady()
	n.WaitRedirecting(a)
	return a
}

// WaitRedirecting waits until the agent redirects connections.
func (n *RedirectNode) WaitRedirecting(a *Agent) {
	n.T.Helper()
	rig.Eventually(n.T, Timeout, func() error {
		if state := a.Status().Parts["redirect"]; state != "on" {
			return fmt.Errorf("redirect is %s", state)
		}
		return nil
	})
}

// StartHostServer adds addr to the host's network namespace and starts a gRPC server on it.
func (n *RedirectNode) StartHostServer(name, addr string, services ...string) *demo.Sample {
	n.T.Helper()
	n.Network.Claim(n.T, netip.MustParseAddrPort(addr).Addr().String())
	var s *demo.Sample
	if err := n.Network.Do(func() (err error) {
		s, err = demo.StartSample(name, addr, services, n.Reflection.ServerOption())
		return err
	}); err != nil {
		n.T.Fatal(err)
	}
	n.T.Cleanup(s.Stop)
	return s
}

// ServeAt starts a gRPC server at an address, and adds a pod for it.
func (n *RedirectNode) ServeAt(id, addr string, services ...string) *corev1.Pod {
	n.T.Helper()
	n.StartHostServer(id, addr+":50051", services...)
	return n.Add(NewPod(id, addr, 50051))
}

// AddService adds a Service with these ClusterIPs, which selects the pods.
func (n *RedirectNode) AddService(name string, ips []string, pods ...*corev1.Pod) {
	n.T.Helper()
	objects := NewService(name, 0, "grpc", pods...)
	svc := objects[0].(*corev1.Service)
	svc.Spec.ClusterIP, svc.Spec.ClusterIPs = ips[0], ips
	n.Objects = append(n.Objects, objects...)
}

// Caller is a pod whose sidecar and application run as different users, as in an injected pod.
type Caller struct {
	*RedirectNode
	Namespace    string
	ID           string
	Network      *harness.Network
	Cgroup       string
	Envoy        *harness.Envoy
	ReadyAddress string // address of the readiness probe; empty disables the probe
}

const (
	sidecarUser = 15001
	podGateway  = "169.254.1.1" // the host's address in the network of every pod
)

// NewCaller returns a caller in the namespace prod.
func (n *RedirectNode) NewCaller(id, addr string) *Caller { return n.NewCallerIn("prod", id, addr) }

// NewCallerIn is like NewCaller, for the given namespace.
func (n *RedirectNode) NewCallerIn(namespace, id, addr string) *Caller {
	n.T.Helper()
	_, network := n.AddWiredPod(n.Manifest, namespace, id, addr, "shop.Caller")
	network.Default(n.T, podGateway)
	c := &Caller{RedirectNode: n, Namespace: namespace, ID: id, Network: network, Cgroup: filepath.Join(n.PodsCgroup, id)}
	if err := os.Mkdir(c.Cgroup, 0o755); err != nil {
		n.T.Fatal(err)
	}
	n.T.Cleanup(func() {
		if err := os.Remove(c.Cgroup); err != nil {
			n.T.Error(err)
		}
	})
	return c
}

// StartSidecar starts the caller's Envoy, and waits until it listens for redirected
// connections.
func (c *Caller) StartSidecar() {
	c.T.Helper()
	c.LaunchSidecar()
	c.Envoy.WaitFor(c.T, Timeout, func() error {
		if body, err := c.Envoy.Get("/listeners"); err != nil || !strings.Contains(body, "capture::0.0.0.0:15002") {
			return fmt.Errorf("listeners: %v, %s", err, body)
		}
		return nil
	})
	c.Envoy.WaitReady(c.T, Timeout) // a starting Envoy lists its listeners before it listens
}

// LaunchSidecar starts the caller's Envoy without waiting for its configuration.
func (c *Caller) LaunchSidecar() {
	c.T.Helper()
	dir, err := os.MkdirTemp("", "fp-")
	if err == nil {
		err = os.Chown(dir, sidecarUser, sidecarUser)
	}
	if err != nil {
		c.T.Fatal(err)
	}
	c.T.Cleanup(func() { os.RemoveAll(dir) })
	admin := filepath.Join(dir, "admin.sock")
	conf, errs, code := RunCommand(c.T, "bootstrap", "--format", "envoy", "--ads-socket", c.ADSSocket, "--node-id", c.Namespace+"/"+c.ID, "--redirect", "--admin-socket-envoy", admin)
	if code != 0 || errs != "" {
		c.T.Fatalf("fingerpost bootstrap: exit %d, %s", code, errs)
	}
	if c.ReadyAddress != "" {
		// Injection adds a listener for the readiness probe on the same port.
		text, err := bootstrap.Envoy(bootstrap.Options{NodeID: c.Namespace + "/" + c.ID, ADSSocket: c.ADSSocket, AdminSocket: admin, Redirect: true, ReadyAddress: c.ReadyAddress, ReadyPort: 15002})
		if err != nil {
			c.T.Fatal(err)
		}
		conf = string(text)
	}
	c.Envoy = harness.StartEnvoy(c.T, fixture.EditBootstrap(c.T, c.Node, conf), harness.EnvoyOptions{
		Tool:    fixture.EnvoyOf(c.Node),
		Network: c.Network, Cgroup: c.Cgroup, User: sidecarUser, Concurrency: 2, Args: injectedArgs(nil),
	})
}

// injectedArgs adds the drain flags of an injected sidecar to a test's Envoy arguments, which may set another drain time.
func injectedArgs(own []string) []string {
	args := append([]string{"--drain-strategy", "immediate"}, own...)
	if !slices.Contains(own, "--drain-time-s") {
		args = append(args, "--drain-time-s", "315360000")
	}
	return args
}

// CheckDropped checks that the kernel drops a connection from the pod to addr. It does not require a running agent.
func (c *Caller) CheckDropped(addr string) {
	c.T.Helper()
	counters, err := ebpf.LoadPinnedMap(filepath.Join(c.PinDir, "strict/dropped"), nil)
	if err != nil {
		c.T.Fatal(err)
	}
	defer counters.Close()
	dropped := func() (n uint64) {
		if err := counters.Lookup(uint32(0), &n); err != nil {
			c.T.Fatal(err)
		}
		return n
	}
	before, done := dropped(), make(chan error, 1)
	ctx, cancel := context.WithCancel(c.T.Context())
	defer cancel()
	go func() {
		_, err := c.Network.Dial(ctx, "tcp", addr)
		done <- err
	}()
	rig.Eventually(c.T, Timeout, func() error {
		if len(done) == 0 && dropped() == before {
			return errors.New("no packet was dropped")
		}
		return nil
	})
	cancel()
	if err := <-done; !errors.Is(err, context.Canceled) {
		c.T.Fatalf("the connection to %s was not dropped: %v", addr, err)
	}
}

// Dial connects from the pod to addr, like an application that is unaware of the proxy.
func (c *Caller) Dial(addr, authority string) *grpc.ClientConn {
	c.T.Helper()
	conn := DialFrom(c.T, c.Network, addr, grpc.WithAuthority(authority))
	c.T.Cleanup(func() { conn.Close() })
	return conn
}

// DialFrom connects to an address from within a network.
func DialFrom(t *testing.T, network *harness.Network, addr string, opts ...grpc.DialOption) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient("passthrough:///"+addr, append(opts, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) { return network.Dial(ctx, "tcp", addr) }))...)
	if err != nil {
		t.Fatal(err)
	}
	return conn
}

// ownCgroup returns the mount point of cgroup2, and the directory of this process's cgroup.
func ownCgroup(t *testing.T) (root, own string) {
	t.Helper()
	mounts, err := cgroupfs.Mounts()
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range mounts {
		if m.IsV2 {
			root = m.Point
		}
	}
	if root == "" {
		t.Fatal("redirection tests require a cgroup2 mount")
	}
	return root, rig.OwnCgroup(t, root)
}

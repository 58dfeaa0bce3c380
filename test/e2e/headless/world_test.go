//go:build integration

// Package headless_test covers the headless Services that opt in to load balancing. The API server, the agent, Envoy and the
// clients are real. The tests stand in for the kubelet, the EndpointSlice controller and DNS.
package headless_test

import (
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/test/e2e/internal/grpcworker"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestMain(m *testing.M) { testbed.Main(m) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

type library struct {
	name    string
	command func(*testing.T) []string
}

var libraries = []library{
	{"go", grpcworker.Go},
	{"java", grpcworker.Java("grpc-java-xds")},
	{"python", grpcworker.Python("grpcio")},
	{"node", grpcworker.Node("grpc-js-xds")},
}

// path is how a client's calls travel.
type path string

const (
	direct    path = "direct" // the control, which has no sidecar
	plaintext path = "plaintext"
	encrypted path = "mtls"
)

// world is a node with its DNS server and client pods.
type world struct {
	t          *testing.T
	node       *testbed.TLSNode
	dns        *dns
	clientPods map[path]*testbed.TLSPod
	workers    map[string]*grpcworker.Worker
	commands   map[string][]string // by library

	creating sync.Mutex // serializes newPod
}

// lastAddress counts the server addresses of all tests, which share a network namespace and its neighbor table.
var lastAddress atomic.Int32

func newWorld(t *testing.T) *world {
	w := &world{t: t, clientPods: map[path]*testbed.TLSPod{}, workers: map[string]*grpcworker.Worker{}, commands: map[string][]string{}}
	w.node = testbed.NewTLSNode(t, nil)
	w.dns = newDNS(t, w.node)
	_, servers, _ := net.ParseCIDR("10.98.0.0/16")
	must(t, w.node.Network.RouteReplace(&netlink.Route{Dst: servers, Type: unix.RTN_BLACKHOLE})) // an unused address is silent
	return w
}

func newAddress() string {
	n := lastAddress.Add(1)
	return fmt.Sprintf("10.98.%d.%d", n/250, 1+n%250)
}

// newPod is safe for concurrent use.
func (w *world) newPod(name, mode, ip string) *testbed.TLSPod {
	w.creating.Lock()
	defer w.creating.Unlock()
	return w.node.NewPodAt(name, mode, ip)
}

// clientPod returns the pod of the clients on a path.
func (w *world) clientPod(p path) *testbed.TLSPod {
	if w.clientPods[p] == nil {
		mode := mtls.Disabled
		if p == encrypted {
			mode = mtls.Strict
		}
		w.clientPods[p] = w.node.NewPod(string(p)+"-1-a", mode)
		if p != direct {
			w.clientPods[p].StartSidecar().SetReady()
		}
	}
	return w.clientPods[p]
}

// worker returns a client process that resolves names like a pod. It is ready for calls with a short deadline.
func (w *world) worker(l library, p path) *grpcworker.Worker {
	name := fmt.Sprint(l.name, "/", p)
	if w.workers[name] != nil {
		return w.workers[name]
	}
	if w.commands[l.name] == nil {
		w.commands[l.name] = l.command(w.t)
	}
	const withResolvConf = `mount --bind "$0" /etc/resolv.conf && exec env "$@"`
	command := slices.Concat([]string{"unshare", "--mount", "sh", "-c", withResolvConf, w.dns.resolvConf(p),
		fmt.Sprint("DEADLINE_MS=", deadline.Milliseconds())}, w.commands[l.name])
	worker := grpcworker.Start(w.t, name, command, w.clientPod(p).Network)
	if _, ok := worker.Next(worker.Send("unary", "dns:///127.0.0.1:1", method)); !ok {
		w.t.Fatalf("%s has exited", name)
	}
	w.workers[name] = worker
	return worker
}

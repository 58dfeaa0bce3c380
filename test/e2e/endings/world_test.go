//go:build integration

package endings_test

import (
	"fmt"
	"net"
	"os/exec"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// A path is the way from a client to its server.
type path string

const (
	plaintext     path = "plaintext"      // load-balanced calls
	encrypted     path = "mTLS"           // the same, between two sidecars
	passedThrough path = "passed through" // another protocol on a gRPC port
	fallback      path = "fallback"       // plaintext or passed through, while the agent is down
	tunnel        path = "tunnel"
	grpcTunnel    path = "tunnel to a gRPC port" // the server's sidecar sets the identity header
)

func (p path) usesTLS() bool { return p == encrypted || p == tunnel || p == grpcTunnel }

const grpcPort, otherPort = 50051, 5432

// A pair is a calling pod and a serving pod.
type pair struct {
	caller, server *testbed.TLSPod
	service        string // its ClusterIP and port
}

// A world has one pair without mTLS and one strict pair.
type world struct {
	t             *testing.T
	node          *testbed.TLSNode
	plain, strict pair
	agentIsDown   bool
	programs      map[library][]string
	clients       map[clientKey]*peer
}

func newWorld(t *testing.T, hasModule bool) *world {
	w := &world{t: t, node: testbed.NewTLSNode(t, nil), programs: map[library][]string{}, clients: map[clientKey]*peer{}}
	w.plain = w.newPair("plain", mtls.Disabled, hasModule)
	w.strict = w.newPair("strict", mtls.Strict, hasModule)

	// The host stands in for kube-proxy.
	ip, port, _ := net.SplitHostPort(w.plain.service)
	rule := []string{"PREROUTING", "-t", "nat", "-p", "tcp", "-d", ip, "--dport", port, "-j", "DNAT", "--to-destination",
		fmt.Sprint(w.plain.server.IP, ":", grpcPort)}
	iptables := func(action string) {
		if out, err := exec.Command("iptables", append([]string{action}, rule...)...).CombinedOutput(); err != nil {
			t.Fatalf("iptables: %v: %s", err, out)
		}
	}
	iptables("-A")
	t.Cleanup(func() { iptables("-D") })

	w.plain.caller.WaitRedirected(w.plain.service)
	for _, address := range []string{w.strict.service, w.address(tunnel), w.address(grpcTunnel)} {
		w.strict.caller.WaitRedirected(address)
	}
	return w
}

func (w *world) newPair(name, mode string, hasModule bool) pair {
	withOtherPort := func(p *corev1.Pod) {
		p.Spec.Containers[0].Ports = append(p.Spec.Containers[0].Ports, corev1.ContainerPort{ContainerPort: otherPort})
	}
	p := pair{
		caller: w.node.NewPod(name+"caller-1-a", mode),
		server: w.node.NewPod(name+"server-1-a", mode, withOtherPort, podtest.Annotation(annotations.Services, serviceName)),
	}
	if !hasModule {
		p.caller.DisableModule()
		p.server.DisableModule()
	}
	p.caller.StartSidecar()
	if mode == mtls.Strict {
		p.server.StartSidecar()
	}
	p.service = w.node.AddService(name, p.server.SetReady())
	return p
}

func (w *world) pair(p path) *pair {
	if p.usesTLS() {
		return &w.strict
	}
	return &w.plain
}

func (p path) port() int {
	if p == tunnel {
		return otherPort
	}
	return grpcPort
}

// address returns what a client dials.
func (w *world) address(p path) string {
	if p == tunnel || p == grpcTunnel {
		return fmt.Sprint(w.strict.server.IP, ":", p.port())
	}
	return w.pair(p).service
}

// controlAddress returns what the control dials, from within the server's pod.
func controlAddress(p path) string { return fmt.Sprint("127.0.0.1:", p.port()) }

func (w *world) stopAgent() {
	if !w.agentIsDown {
		w.agentIsDown = true
		w.node.Agent.Stop()
	}
}

// killSidecar kills a pod's sidecar until the next repair.
func killSidecar(p *testbed.TLSPod) {
	p.Sidecar.Kill()
	p.Sidecar = nil
}

// repair starts the sidecars that a history has killed, and checks that the others run.
func (w *world) repair() {
	for _, p := range []*testbed.TLSPod{w.plain.caller, w.strict.caller, w.strict.server} {
		if p.Sidecar == nil {
			p.StartSidecar()
		}
		if err := p.Sidecar.Exited(); err != nil {
			w.t.Fatal(err)
		}
	}
}

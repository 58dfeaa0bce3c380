//go:build integration

package nodemodel_test

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/numbering"
	"github.com/fingerpost/fingerpost/internal/testing/bubble"
	"github.com/fingerpost/fingerpost/internal/testing/fakecluster"
)

// step is long enough for a change to reach the kernel and the sidecars.
const step = 300 * time.Millisecond

// node is a node with a running agent, for the tests of age and size.
type node struct {
	machine
	cluster     *fakecluster.Cluster
	agent       *agent
	networks    uint64
	apiRequests atomic.Int64
	// What the sidecars have received.
	sentBytes, sentResources atomic.Int64
}

func startNode(t *testing.T, cluster *fakecluster.Cluster, limits numbering.Limits) *node {
	l, err := bubble.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: cluster, ReadHeaderTimeout: time.Minute}
	go func() { _ = server.Serve(l) }()
	t.Cleanup(func() { _ = server.Close() })
	var n *node
	dial := func(ctx context.Context, _, address string) (net.Conn, error) {
		n.apiRequests.Add(1)
		return bubble.Dialer(l)(ctx, address)
	}
	n = &node{cluster: cluster, machine: machine{
		t:        t,
		api:      &http.Transport{DialContext: dial, DisableKeepAlives: true},
		kernel:   newKernelMaps(limits),
		socket:   &socket{},
		collects: true,
		controller: newController(t, 6*time.Hour, func(uid string) (p *corev1.Pod) {
			cluster.Get("pods", uid, &p)
			return p
		}),
	}}
	n.kernel.series = 1
	n.agent = startAgent(n.machine)
	t.Cleanup(n.agent.stop)
	time.Sleep(time.Minute)
	return n
}

// addCaller creates a pod on the node, and starts its sidecar.
func (n *node) addCaller(namespace, kind, owner, tls string) *caller {
	return n.connect(n.cluster.AddPod(fakecluster.Pod{Namespace: namespace, Kind: kind, Owner: owner, TLS: tls, Node: nodeName}))
}

// numberOf returns the number of an address, which must be redirected.
func (n *node) numberOf(address string) netip.Addr {
	n.t.Helper()
	number, ok := n.kernel.numbers.Number(netip.MustParseAddrPort(address))
	if !ok {
		n.t.Fatalf("%s is not redirected", address)
	}
	return number
}

// forEachMode runs a test in virtual time, without and with mTLS.
func forEachMode(t *testing.T, f func(t *testing.T, tls string)) {
	for _, tls := range []string{"", mtls.Strict} {
		t.Run(cmp.Or(tls, "plaintext"), func(t *testing.T) { bubble.Run(t, func(t *testing.T) { f(t, tls) }) })
	}
}

func withTLS(mode string) func(*fakecluster.Service) {
	return func(s *fakecluster.Service) { s.TLS = mode }
}

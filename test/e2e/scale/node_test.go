//go:build integration

// Package scale_test runs a real agent and real sidecars in large and old clusters, with redirection, routes and call
// metrics. With -full-size, the tests named Cost are the benchmarks scale/ and sizing/. It needs root.
package scale_test

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/internal/testing/fakecluster"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestMain(m *testing.M) { testbed.Main(m) }

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

type object = fakecluster.Object

// receivedBytes is Envoy's counter of the bytes from the agent.
const receivedBytes = "cluster.fingerpost.upstream_cx_rx_bytes_total"

// node is a node with redirection. One server responds at the addresses of all pods and Services, with that address.
type node struct {
	*testbed.RedirectNode
	cluster              *fakecluster.Cluster
	agent                *testbed.Agent
	program              string
	kubeconfig, stateDir string
	callers              int
	started              time.Time // the agent

	// mu guards the fields below.
	mu       sync.Mutex
	received map[string]int // calls, by IP address
}

func newNode(t *testing.T) *node {
	fixture.WithoutRaceDetector(t)
	testbed.RequireOwnNetwork(t)
	n := &node{
		RedirectNode: testbed.NewRedirectNode(t),
		cluster:      fakecluster.New(),
		program:      testbed.Program,
		kubeconfig:   filepath.Join(t.TempDir(), "kubeconfig"),
		stateDir:     t.TempDir(),
		received:     map[string]int{},
	}
	n.Network.Local(t, "10.64.0.0/10")
	n.EditBootstrap = func(b object) {
		list := b["stats_config"].(object)["stats_matcher"].(object)["inclusion_list"].(object)
		list["patterns"] = append(list["patterns"].([]any), object{"exact": receivedBytes})
	}
	url := n.serveHTTP("127.0.0.1:0", n.cluster)
	const config = `{apiVersion: v1, kind: Config, current-context: c,
 clusters: [{name: c, cluster: {server: %q}}], contexts: [{name: c, context: {cluster: c}}]}`
	must(t, os.WriteFile(n.kubeconfig, fmt.Appendf(nil, config, url), 0o644))
	return n
}

func (n *node) listen(address string) (l net.Listener) {
	must(n.T, n.Network.Do(func() (err error) {
		l, err = (&net.ListenConfig{KeepAlive: -1}).Listen(n.T.Context(), "tcp4", address)
		return err
	}))
	return l
}

func (n *node) serveHTTP(address string, handler http.Handler) (url string) {
	s := &httptest.Server{Listener: n.listen(address), Config: &http.Server{Handler: handler, ReadHeaderTimeout: time.Minute}}
	s.Start()
	n.T.Cleanup(s.Close)
	return s.URL
}

// serve starts a gRPC server at an IP address, or at all if it is empty.
func (n *node) serve(ip string) *grpc.Server {
	s := grpc.NewServer(grpc.ReadBufferSize(2048), grpc.WriteBufferSize(2048), grpc.UnknownServiceHandler(n.respond))
	l := n.listen(fmt.Sprint(ip, ":", fakecluster.GRPCPort))
	go func() { _ = s.Serve(l) }()
	n.T.Cleanup(s.Stop)
	return s
}

// hangHeader makes the server wait until the call is canceled.
const hangHeader = "x-hang"

func (n *node) respond(_ any, stream grpc.ServerStream) error {
	p, _ := peer.FromContext(stream.Context())
	ip := p.LocalAddr.(*net.TCPAddr).IP.String()
	if method, _ := grpc.MethodFromServerStream(stream); !strings.Contains(method, fakecluster.GRPCService) {
		return status.Error(codes.Unimplemented, "unknown service")
	}
	if err := stream.RecvMsg(&wrapperspb.StringValue{}); err != nil {
		return err
	}
	if len(metadata.ValueFromIncomingContext(stream.Context(), hangHeader)) > 0 {
		<-stream.Context().Done()
		return stream.Context().Err()
	}
	n.mu.Lock()
	n.received[ip]++
	n.mu.Unlock()
	return stream.SendMsg(wrapperspb.String(ip))
}

func (n *node) receivedBy(s *fakecluster.Service) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.received[s.Pods[0].IP]
}

// start starts or restarts the agent.
func (n *node) start(args ...string) {
	if n.agent != nil {
		n.agent.Stop()
	}
	args = append(args, "--kubeconfig", n.kubeconfig, "--state-dir", n.stateDir, "--log-level", "warn",
		"--redirect", "--redirect-cgroup", n.PodsCgroup, "--redirect-dir", n.PinDir)
	n.started = time.Now()
	n.agent = n.StartAgentCommand(n.T, exec.Command(n.program, n.AgentArgs(args...)...)).WaitReady()
}

// addUnrelated adds Services in other namespaces, and returns the last.
func (n *node) addUnrelated(services, pods, routes int) (s *fakecluster.Service) {
	for i := range services {
		if s = n.cluster.AddService(fmt.Sprint("team-", i%50), fmt.Sprint("app-", i), pods); i >= services-routes {
			s.Route()
		}
	}
	return s
}

// series returns the lines of the agent's metrics that match an expression.
func (n *node) series(expression string) []string {
	_, text, err := n.agent.Get("/metrics")
	must(n.T, err)
	return regexp.MustCompile(`(?m)^`+expression+`.* \S+$`).FindAllString(text, -1)
}

// sum adds up the agent's metrics that match an expression, and counts them.
func (n *node) sum(expression string) (sum, series float64) {
	for _, line := range n.series(expression) {
		value, err := strconv.ParseFloat(line[strings.LastIndex(line, " ")+1:], 64)
		must(n.T, err)
		sum, series = sum+value, series+1
	}
	return sum, series
}

type caller struct{ *testbed.Caller }

// addCaller starts a pod with a sidecar, which ends with t. The default owner is the ReplicaSet web-1 in the namespace shop.
func (n *node) addCaller(t *testing.T, p fakecluster.Pod) caller {
	n.callers++
	p.Namespace, p.Kind, p.Owner = cmp.Or(p.Namespace, "shop"), cmp.Or(p.Kind, "ReplicaSet"), cmp.Or(p.Owner, "web-1")
	p.Name, p.IP, p.Node = fmt.Sprint("c-1-", n.callers), fakecluster.Address(1, n.callers), "n1"
	host, manifest := *n.RedirectNode, *n.Manifest
	host.T, host.Manifest, manifest.T = t, &manifest, t
	c := caller{host.NewCallerIn(p.Namespace, p.Name, p.IP)}
	n.cluster.AddPod(p)
	t.Cleanup(func() { n.cluster.DeletePod(&p) })
	c.StartSidecar()
	return c
}

func (n *node) addWeb() caller { return n.addCaller(n.T, fakecluster.Pod{}) }

// dial returns a redirected channel to a Service. It makes no call.
func (c caller) dial(s *fakecluster.Service) *grpc.ClientConn {
	c.T.Helper()
	rig.Until(c.T, testbed.Timeout, "the Service is redirected", func() bool {
		conn, err := c.Network.Dial(c.T.Context(), "tcp", s.Address())
		if err != nil {
			return false
		}
		defer conn.Close()
		_ = conn.(*net.TCPConn).SetLinger(0)
		return conn.LocalAddr().(*net.TCPAddr).IP.IsLoopback()
	})
	return c.Dial(s.Address(), s.Authority())
}

// waitForRefusals waits until the kernel has the rules and refusals of the Services up to last. A new Service is refused
// until its EndpointSlice arrives, but only a moment after it is redirected, so [caller.dial] could return too early.
func (n *node) waitForRefusals(c caller, last *fakecluster.Service) *fakecluster.Service {
	_ = c.dial(last).Close()
	later := n.cluster.AddService(last.Namespace, "after-"+last.Name, 1)
	_ = c.dial(later).Close()
	later.Delete()
	return last
}

// ways are the two ways in which calls reach a sidecar.
var ways = map[string]func(caller, *fakecluster.Service) *grpc.ClientConn{
	"redirected": caller.dial,
	"explicit": func(c caller, s *fakecluster.Service) *grpc.ClientConn {
		return c.DialSidecar(c.T, c.Network, s.Authority())
	},
}

func stat(t *testing.T, e *rig.Envoy, name string) float64 {
	t.Helper()
	value, ok := e.Stat(name)
	if !ok {
		t.Fatalf("Envoy has no statistic %s", name)
	}
	return float64(value)
}

func countClusters(t *testing.T, e *rig.Envoy) float64 {
	return stat(t, e, "cluster_manager.active_clusters")
}

// call returns the IP address that responded.
func call(conn *grpc.ClientConn, method int) (ip string, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), testbed.Timeout)
	defer cancel()
	var out wrapperspb.StringValue
	err = conn.Invoke(ctx, fmt.Sprint("/", fakecluster.GRPCService, "/M", method), &wrapperspb.StringValue{}, &out)
	return out.GetValue(), err
}

// mustCall makes calls, and counts them by the IP address that responded.
func mustCall(t *testing.T, conn *grpc.ClientConn, calls int) map[string]int {
	t.Helper()
	counts := map[string]int{}
	for range calls {
		ip, err := call(conn, 0)
		must(t, err)
		counts[ip]++
	}
	return counts
}

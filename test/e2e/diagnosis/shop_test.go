//go:build integration

package diagnosis_test

import (
	"context"
	"os/exec"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

const (
	cartService = "shop.v1.Cart"
	webPod      = "prod/web-1-a"
	explainWeb  = "pod " + webPod
	explainCart = "workload prod/cart"
)

// shop is a node with a file source, on loopback addresses. It has the pod web-1-a, and the Service cart with three
// pods. A fourth server at the ClusterIP stands in for kube-proxy.
type shop struct {
	*testbed.Node
	*testbed.Manifest
	t         *testing.T
	agent     *testbed.Agent
	clusterIP string
	carts     []*corev1.Pod
	servers   map[string]*demo.Sample // by pod
	faults    sync.Map                // the fault of each pod that has one
}

// fault runs before a server handles a call.
type fault func() error

func failCall() error { return grpcstatus.Error(codes.Internal, "the database is locked") }

func delayCall() error {
	time.Sleep(300 * time.Millisecond)
	return nil
}

// newShop returns a shop without an agent.
func newShop(t *testing.T) *shop {
	s := &shop{Node: testbed.NewNode(t), Manifest: testbed.NewManifest(t), t: t, servers: map[string]*demo.Sample{}}
	s.clusterIP = testbed.StartServer(t, "kube-proxy", 80, []string{cartService}).IP()
	s.Add(testbed.NewPod("web-1-a", testbed.NextAddr(), 1)).Spec.Containers[0].Ports = nil
	for _, name := range []string{"cart-1-a", "cart-1-b", "cart-1-c"} {
		s.addCart(name)
	}
	s.apply()
	return s
}

func startShop(t *testing.T) *shop {
	s := newShop(t)
	s.restartAgent()
	return s
}

// addCart starts a pod of the Service, which takes effect with apply.
func (s *shop) addCart(name string) *corev1.Pod {
	misbehave := func(ctx context.Context, request any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		if f, hasFault := s.faults.Load(name); hasFault {
			if err := f.(fault)(); err != nil {
				return nil, err
			}
		}
		return next(ctx, request)
	}
	pod, server := s.Serve(name, []string{cartService}, grpc.UnaryInterceptor(misbehave))
	s.servers[name] = server
	s.carts = append(s.carts, pod)
	return pod
}

// removeCart deletes a pod of the Service, which takes effect with apply.
func (s *shop) removeCart(name string) {
	isNamed := func(p *corev1.Pod) bool { return p.Name == name }
	s.carts = slices.DeleteFunc(s.carts, isNamed)
	s.Pods = slices.DeleteFunc(s.Pods, isNamed)
}

// write writes the manifest.
func (s *shop) write() {
	s.Objects = testbed.NewService("cart", 1, "grpc", s.carts...)
	s.Objects[0].(*corev1.Service).Spec.ClusterIP = s.clusterIP
	s.Write()
}

// apply writes the manifest, and waits until all clients have the change.
func (s *shop) apply() {
	s.write()
	if s.agent != nil {
		fixture.Sync(s.agent)
	}
}

// agentArgs disables the only component that fails on a machine without a kubelet.
func (s *shop) agentArgs(more ...string) []string {
	return s.AgentArgs(append([]string{"--source", s.Source(), "--observe=false"}, more...)...)
}

func (s *shop) restartAgent(args ...string) {
	if s.agent != nil {
		s.agent.Stop()
	}
	s.agent = s.StartAgentCommand(s.t, exec.Command(testbed.Program, s.agentArgs(args...)...)).WaitReady()
}

// connectWeb starts the sidecar of web-1-a, and returns a channel to the Service.
func (s *shop) connectWeb() (*testbed.Sidecar, *grpc.ClientConn) {
	sidecar := s.StartSidecar(s.t, "delta", webPod)
	conn := s.DialSidecar(s.t, nil, "cart.prod:80")
	callTimes(s.t, conn, 1)
	return sidecar, conn
}

// callInBackground makes calls that must succeed, until stop is called or the test ends.
func callInBackground(t *testing.T, conn *grpc.ClientConn) (stop func()) {
	answered, stop := testbed.RepeatCall(t, func(int64) error {
		ctx, cancel := context.WithTimeout(context.Background(), testbed.Timeout) // the test's context ends too early
		defer cancel()
		_, err := demo.Say(ctx, conn, cartService)
		return err
	})
	testbed.WaitMoreCalls(t, answered)
	return stop
}

// callTimes makes calls that must succeed, and returns their number by server.
func callTimes(t *testing.T, conn *grpc.ClientConn, times int) map[string]int {
	t.Helper()
	servers := map[string]int{}
	for i := range times {
		server, err := testbed.Call(t, conn, cartService)
		if err != nil {
			t.Fatalf("call %d: %v", i, err)
		}
		servers[server]++
	}
	return servers
}

//go:build integration

package algorithms_test

import (
	"fmt"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestMain(m *testing.M) { testbed.Main(m) }

// The gRPC services of every pod.
const (
	cart  = "shop.v1.Cart"
	stock = "shop.v1.Stock"
)

// shop is a node with the Service cart, which selects all pods.
type shop struct {
	*testbed.RouteNode
	annotations map[string]string // of new pods
	affinity    corev1.ServiceAffinity
}

func newShop(t *testing.T, annotations map[string]string, pods ...string) *shop {
	s := &shop{RouteNode: testbed.NewRouteNode(t), annotations: annotations}
	for _, id := range pods {
		s.serve(id)
	}
	return s
}

func (s *shop) serve(id string) *corev1.Pod {
	pod, _ := s.Serve(id, []string{cart, stock})
	pod.Annotations = s.annotations
	return pod
}

// apply writes the manifest. The first call starts the agent.
func (s *shop) apply() {
	s.AddService("cart", s.Pods...)
	spec := &s.ServiceObjects["cart"][0].(*corev1.Service).Spec
	spec.ClusterIP, spec.SessionAffinity = "127.0.1.1", s.affinity
	s.Apply()
}

// withSidecar runs f as a subtest with its own sidecar. A node's sidecars share a port, so only one runs at a time.
func (s *shop) withSidecar(api, id string, f func(*testing.T, *testbed.Sidecar)) {
	s.T.Run(api+" "+id, func(t *testing.T) {
		e := s.StartSidecar(t, api, id)
		f(t, e)
		e.CheckInSync()
	})
}

// dial connects to the sidecar, for calls with the authority.
func (s *shop) dial(t *testing.T, authority string) *grpc.ClientConn {
	return s.DialSidecar(t, nil, authority)
}

const (
	userKey  = "x-user"
	numUsers = 120
)

// podsOfUsers makes one call for each value of userKey, and returns the pods that served them.
func podsOfUsers(t *testing.T, conn *grpc.ClientConn) []string {
	t.Helper()
	pods := make([]string, numUsers)
	for i := range pods {
		ctx := metadata.AppendToOutgoingContext(testbed.WithTimeout(t), userKey, fmt.Sprint("user-", i))
		var err error
		if pods[i], err = demo.Say(ctx, conn, cart); err != nil {
			t.Fatalf("user %d: %v", i, err)
		}
	}
	return pods
}

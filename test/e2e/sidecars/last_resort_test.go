//go:build integration

package sidecars_test

import (
	"fmt"
	"testing"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// The agent is stopped, and then all pods of a Service are replaced. The sidecar does not know the new pods, so it uses
// the ClusterIP fallback. A server at the ClusterIP stands in for kube-proxy and the new pods. Applications keep their
// connections to the sidecar.
func TestServicesAreReachedByClusterIPWithoutAnAgent(t *testing.T) {
	n := testbed.NewRedirectNode(t)
	var old []*corev1.Pod
	var stop []func()
	for i, addr := range []string{"10.77.5.1", "10.77.5.2", "10.77.5.3"} {
		name := []string{"users-1-a", "users-1-b", "users-1-c"}[i]
		s := n.StartHostServer(name, addr+":50051", "shop.Users")
		stop = append(stop, s.Stop)
		old = append(old, n.Add(testbed.NewPod(name, addr, 50051)))
	}
	n.AddService("users", []string{"10.96.0.10"}, old...)
	c := n.NewCaller("web-1-a", "10.77.6.1")
	a := n.StartRedirectingAgent()
	c.StartSidecar()
	redirected := c.Dial("10.96.0.10:80", "users:80")
	dialled := c.Dial(fmt.Sprintf("127.0.0.1:%d", n.EgressPort), "users:80")
	testbed.WaitAnsweredBy(t, redirected, "shop.Users", "users-1-a", "users-1-b", "users-1-c")
	testbed.WaitAnsweredBy(t, dialled, "shop.Users", "users-1-a", "users-1-b", "users-1-c")

	a.Stop()
	n.StartHostServer("users-2-a", "10.96.0.10:80", "shop.Users")
	for _, end := range stop {
		end()
	}
	for what, conn := range map[string]*grpc.ClientConn{"redirected": redirected, "dialled": dialled} {
		for i := range 500 {
			if who, err := testbed.Call(t, conn, "shop.Users"); err != nil || who != "users-2-a" {
				t.Fatalf("%s: call %d is answered by %q: %v", what, i, who, err)
			}
		}
	}
}

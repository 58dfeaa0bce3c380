//go:build integration

package redirect_test

import (
	"syscall"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// A server at the ClusterIP stands for Cilium and the other clusters.
func TestGlobalServiceFailsOverToOtherClusters(t *testing.T) {
	const addr = "10.96.0.10:80"
	n := testbed.NewRedirectNode(t)
	n.AddService("users", []string{"10.96.0.10"}, n.ServeAt("users-1-a", "10.77.5.1", "shop.Users"))
	service, slice := n.Objects[len(n.Objects)-2].(*corev1.Service), lastSlice(n)
	service.Annotations = map[string]string{"service.cilium.io/global": "true"}
	local := slice.Endpoints
	slice.Endpoints = nil
	n.StartHostServer("remote", addr, "shop.Users")
	n.AddService("empty", []string{"10.96.0.11"})
	n.StartHostServer("unused", "10.96.0.11:80", "shop.Users")
	c := n.NewCaller("one-1-a", "10.77.6.1")
	n.StartRedirectingAgent()
	c.StartSidecar()
	waitDial(c, "10.96.0.11:80", syscall.ECONNREFUSED) // unlike the global Service
	conn := c.Dial(addr, "users:80")
	_, stop := testbed.CallConstantly(t, conn, "shop.Users")
	defer stop()
	for range 2 {
		slice.Endpoints = nil
		n.Write()
		testbed.WaitAnsweredBy(t, conn, "shop.Users", "remote")
		slice.Endpoints = local
		n.Write()
		testbed.WaitAnsweredBy(t, conn, "shop.Users", "users-1-a")
	}
	service.Annotations["service.cilium.io/affinity"] = "remote"
	n.Write()
	WaitAnsweredBy(c, addr, "shop.Users", "remote")
}

func TestImportedEndpointsAreBalancedAndLocalOnesPreferred(t *testing.T) {
	const addr = "10.96.0.10:80"
	n := testbed.NewRedirectNode(t)
	n.StartHostServer("directly", addr, "shop.Users")
	n.StartHostServer("west-a", "10.77.7.1:50051", "shop.Users")
	n.StartHostServer("west-b", "10.77.7.2:50051", "shop.Users")
	server := n.StartHostServer("users-1-a", "10.77.5.1:50051", "shop.Users")
	pod := n.Add(testbed.NewPod("users-1-a", "10.77.5.1", 50051))
	n.AddService("derived", []string{"10.96.0.10"},
		testbed.NewPod("west-1-a", "10.77.7.1", 50051), testbed.NewPod("west-1-b", "10.77.7.2", 50051), pod)
	n.Objects[len(n.Objects)-2].(*corev1.Service).Spec.Selector = nil
	slice := lastSlice(n)
	slice.Labels["multicluster.kubernetes.io/service-name"] = "users"
	for i := range slice.Endpoints {
		slice.Endpoints[i].TargetRef = nil
	}
	c := n.NewCaller("one-1-a", "10.77.6.1")
	n.StartRedirectingAgent()
	c.StartSidecar()
	WaitAnsweredBy(c, addr, "shop.Users", "users-1-a west-a west-b")
	conn := c.Dial(addr, "users.prod.svc.clusterset.local:80")
	testbed.WaitAnsweredBy(t, conn, "shop.Users", "users-1-a", "west-a", "west-b")
	pod.Annotations = map[string]string{annotations.Locality: "cluster"}
	n.Write()
	testbed.WaitAnsweredBy(t, conn, "shop.Users", "users-1-a")
	server.Stop()
	testbed.WaitAnsweredBy(t, conn, "shop.Users", "west-a", "west-b")
}

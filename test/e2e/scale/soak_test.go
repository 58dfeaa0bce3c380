//go:build integration

package scale_test

import (
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/controller"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/fakecluster"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

var soakTime = flag.Duration("soak", 8*time.Second, "duration of the soak test, at most 1h; from 30m on, it also checks memory")

// newTLSPair returns a node with a real API server and controller, and two strict pods.
func newTLSPair(t *testing.T, lifetime time.Duration) (n *testbed.TLSNode, web, cart *testbed.TLSPod) {
	n = testbed.NewTLSNode(t, func(o *controller.Options) { o.CertificateLifetime = lifetime })
	web, cart = n.NewPod("web-1-a", mtls.Strict), n.NewPod("cart-1-a", mtls.Strict)
	web.Envoy.Concurrency, cart.Envoy.Concurrency = 2, 2
	return n, web.StartSidecar(), cart.StartSidecar().Serve(fakecluster.GRPCService)
}

// addReplica adds a ready copy of a pod, which runs no process.
func addReplica(n *testbed.TLSNode, of *testbed.TLSPod, i int) *corev1.Pod {
	p := of.Pod.DeepCopy()
	p.ObjectMeta = metav1.ObjectMeta{Name: fmt.Sprint("cart-1-", i), Namespace: p.Namespace, Labels: p.Labels, OwnerReferences: p.OwnerReferences}
	return n.API.SetReady(n.T, n.API.CreatePod(n.T, p), true, fakecluster.Address(64, i))
}

func sliceOf(n *testbed.TLSNode, service string, pods ...*corev1.Pod) *discoveryv1.EndpointSlice {
	slice := testbed.NewService(service, 0, "grpc", pods...)[1].(*discoveryv1.EndpointSlice)
	slice.Namespace, slice.UID = n.API.NS, ""
	return slice
}

// liveHeap returns the agent's heap after a garbage collection, in MiB.
func liveHeap(t *testing.T, a *testbed.Agent) (size float64) {
	for range 2 { // the first collection keeps pooled buffers
		_, text, err := a.Get("/debug/pprof/heap?gc=1&debug=1")
		must(t, err)
		_, text, _ = strings.Cut(text, "# HeapAlloc = ")
		_, err = fmt.Sscan(text, &size)
		must(t, err)
	}
	return size / (1 << 20)
}

// Every 30 seconds, a real pod of a new revision replaces one. In between, pods and called Services come and go.
func TestSoak(t *testing.T) {
	const round, roundsPerRollout, maxGrowth = 5 * time.Second, 6, 1.1
	n, web, cart := newTLSPair(t, time.Minute)
	dial := func(address string) *grpc.ClientConn {
		web.WaitRedirected(address)
		return web.Dial(address)
	}
	conn, endpointSlices := dial(n.AddService("cart", cart)), n.API.Client.DiscoveryV1().EndpointSlices(n.API.NS)
	answered, stop := testbed.CallConstantly(t, conn, fakecluster.GRPCService)
	memory, rounds := map[string][]float64{}, int(*soakTime/round)+1
	var current, old *testbed.TLSPod
	for i, start := 0, time.Now(); i < rounds; i++ {
		time.Sleep(time.Until(start.Add(time.Duration(i) * round)))
		if old != nil {
			old.Sidecar.Stop()
			old.Server.Stop()
			n.API.Remove(t, old.Pod)
			old = nil
		}
		if i%roundsPerRollout == 0 {
			old, current = current, n.NewPod(fmt.Sprint("cart-", 2+i, "-a"), mtls.Strict).StartSidecar().Serve(fakecluster.GRPCService)
			_, err := endpointSlices.Update(t.Context(), sliceOf(n, "cart", cart.Pod, current.Pod), metav1.UpdateOptions{})
			must(t, err)
			testbed.WaitAnsweredBy(t, conn, fakecluster.GRPCService, cart.Pod.Name, current.Pod.Name)
		}
		name, replica := fmt.Sprint("preview-", i), addReplica(n, cart, i)
		preview := dial(n.AddService(name, cart)) // waits for the EndpointSlice
		_, err := testbed.Call(t, preview, fakecluster.GRPCService)
		if err != nil {
			t.Errorf("the first call to %s failed: %v\n%s", name, err, n.Agent.Run("tls", "status"))
		}
		must(t, errors.Join(preview.Close(),
			n.API.Client.CoreV1().Services(n.API.NS).Delete(t.Context(), name, metav1.DeleteOptions{}),
			endpointSlices.Delete(t.Context(), sliceOf(n, name, cart.Pod).Name, metav1.DeleteOptions{})))
		n.API.Remove(t, replica)
		for process, size := range map[string]float64{
			"agent":            mebibytes(t, n.Agent.Process.Process.Pid),
			"client's sidecar": mebibytes(t, web.Sidecar.Pid()),
			"server's sidecar": mebibytes(t, cart.Sidecar.Pid()),
		} {
			memory[process] = append(memory[process], size)
		}
		if i == rounds/2 || i == rounds-1 {
			t.Logf("round %d: the agent's heap has %.1f MiB, and the client %v clusters", i, liveHeap(t, n.Agent), countClusters(t, web.Sidecar.Envoy))
		}
	}
	stop()
	for process, sizes := range memory {
		window := 1 + rounds/15
		middle, end := slices.Max(sizes[rounds/2:][:window]), slices.Max(sizes[rounds-window:])
		t.Logf("%s: %.1f MiB in the middle, %.1f MiB after %d calls", process, middle, end, answered())
		if *soakTime >= 30*time.Minute && end > maxGrowth*middle {
			t.Errorf("the memory of the %s keeps growing", process)
		}
	}
}

//go:build integration

package peers_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// deployment is a workload behind a Service, with pods at addresses that the API server accepts in
// EndpointSlices.
type deployment struct {
	f       *fleet
	address int // the last one that was used
	pods    []*corev1.Pod
	servers []*demo.Sample
}

// replace starts the pods of a revision, makes them the Service's only endpoints and stops the old pods, as fast as the
// API server allows.
func (d *deployment) replace(revision int) (names []string) {
	t := d.f.T
	t.Helper()
	old, ending := d.pods, d.servers
	d.pods, d.servers = nil, nil
	for _, id := range []string{"a", "b", "c"} {
		d.address++
		name, addr := fmt.Sprintf("cart-%d-%s", revision, id), fmt.Sprintf("10.77.5.%d", d.address)
		harness.ThisNetwork(t).Claim(t, addr)
		s, err := demo.StartSample(name, addr+":50051", []string{"shop.Cart"})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(s.Stop)
		d.servers = append(d.servers, s)
		d.pods = append(d.pods, d.f.Create(testbed.NewPod(name, "", 50051), addr))
		names = append(names, name)
	}
	slices := d.f.Client.DiscoveryV1().EndpointSlices(d.f.NS)
	for _, o := range testbed.NewService("cart", 0, "grpc", d.pods...) {
		var err error
		switch o := o.(type) {
		case *corev1.Service:
			if old == nil {
				o.Namespace, o.Spec.ClusterIP, o.UID = d.f.NS, "", ""
				_, err = d.f.Client.CoreV1().Services(d.f.NS).Create(t.Context(), o, metav1.CreateOptions{})
			}
		case *discoveryv1.EndpointSlice:
			o.Namespace = d.f.NS
			if old == nil {
				_, err = slices.Create(t.Context(), o, metav1.CreateOptions{})
			} else {
				_, err = slices.Update(t.Context(), o, metav1.UpdateOptions{})
			}
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	for i, p := range old {
		d.f.Terminate(t, p)
		ending[i].GracefulStop()
		d.f.Remove(t, p)
	}
	return names
}

// The API server is down, and every pod of a Service is replaced as soon as it recovers. One agent stays suspended
// throughout. Where an agent is behind, calls use the ClusterIP fallback, and a server there stands in for kube-proxy.
func TestUpdateRightAfterAnOutageLosesNoCall(t *testing.T) {
	f := newFleet(t)
	d := &deployment{f: f}
	names := d.replace(1)
	svc, err := f.Client.CoreV1().Services(f.NS).Get(t.Context(), "cart", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	harness.ThisNetwork(t).Claim(t, svc.Spec.ClusterIP)
	proxy, err := demo.StartSample("kube-proxy", svc.Spec.ClusterIP+":80", []string{"shop.Cart"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(proxy.Stop)

	conns := map[string]*grpc.ClientConn{}
	for _, node := range fleetNodes {
		a := f.startAgent(node)
		a.WaitReady()
		a.StartSidecar(t, "delta", f.NS+"/web")
		conns[node] = a.DialSidecar(t, nil, "cart."+f.NS+":80")
		testbed.WaitAnsweredBy(t, conns[node], "shop.Cart", names...)
	}
	// This agent does not reach the API server after the outage either.
	kubeconfig, cut := testbed.RelayKubeconfig(t, f.config, "127.0.0.1")
	behind := f.startAgent("node-4", "--kubeconfig", kubeconfig)
	behind.WaitReady()
	rig.Eventually(t, testbed.Timeout, func() error {
		if peers := behind.peers(); len(peers) != 4 {
			return fmt.Errorf("peers %+v", peers)
		}
		return nil
	})
	var answered []func() int64
	var stops []func()
	for _, conn := range conns {
		n, stop := testbed.CallConstantly(t, conn, "shop.Cart")
		answered, stops = append(answered, n), append(stops, stop)
	}

	resume := f.agents[fleetNodes[2]].Pause()
	cut()
	f.Stop()
	for _, node := range fleetNodes[:2] {
		rig.Eventually(t, testbed.Timeout, func() error {
			if s := f.agents[node].Status().Source; s.StaleSeconds < 5 {
				return fmt.Errorf("the API server is away, but %s says %+v", node, s)
			}
			return nil
		})
	}
	f.Restart(t)
	began := time.Now()
	names = d.replace(2)
	replaced := time.Since(began)
	for _, node := range fleetNodes[:2] {
		testbed.WaitAnsweredBy(t, conns[node], "shop.Cart", names...)
		t.Logf("%s is current %v after the API server was ready; the pods were replaced after %v", node, time.Since(began), replaced)
	}
	rig.Eventually(t, testbed.Timeout, func() error {
		if !strings.Contains(behind.Log.String(), "another agent reached the API server") {
			return errors.New("an agent has not heard of the end of the outage")
		}
		return nil
	})
	resume()
	began = time.Now()
	testbed.WaitAnsweredBy(t, conns[fleetNodes[2]], "shop.Cart", names...)
	t.Logf("the agent that was suspended is current after %v", time.Since(began))
	for i, stop := range stops {
		testbed.WaitMoreCalls(t, answered[i])
		stop()
		t.Logf("%d calls", answered[i]())
	}
}

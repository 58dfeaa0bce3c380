//go:build integration

package restarts_test

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds/client"
)

// cilium#38997, istio#38034: a sidecar that started before its control plane failed, or waited
// for minutes.
func TestClientsStartedBeforeTheAgentAreServed(t *testing.T) {
	testbed.ForEachProtocol(t, func(t *testing.T, api string) {
		w, s := testbed.NewShop(t), testbed.NewNode(t)
		e := s.StartSidecarEarly(t, api, "prod/web") // the directory of the socket does not exist yet
		proxyless := s.DialProxyless(t, "prod/early", "shop.v1.Stock")
		if who, err := testbed.Call(t, proxyless, "shop.v1.Stock"); err == nil {
			t.Errorf("%s answers a call without an agent", who)
		}
		e.WaitFor(t, testbed.Timeout, func() error {
			if n, _ := e.Stat("cluster_manager.cds.update_failure"); n < 3 {
				return fmt.Errorf("Envoy tried %d times to reach the agent", n)
			}
			return nil
		})
		if _, err := e.Get("/ready"); err == nil {
			t.Error("Envoy is ready without an agent")
		}
		a := s.StartAgent(t, "--source", w.Source()).WaitReady()
		e.WaitReady(t, testbed.Timeout)
		testbed.WaitAnsweredBy(t, e.Conn, "shop.v1.Cart", "cart-1-a", "cart-1-b")
		e.CheckInSync()
		a.WaitAccepted("prod/web", "cds", "eds", "lds", "rds")
		testbed.WaitAnsweredBy(t, proxyless, "shop.v1.Stock", "stock-1-a")
	})
}

// projectcontour/contour#1280: a restarted control plane sent an incomplete configuration before
// it had read all objects.
func TestKillsDuringPodChangesRemoveNoResources(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	clusters := []string{"prod/shop.Admin", "prod/shop.Cart", "prod/shop.Web"}
	w.Serve("web-1-a", []string{"shop.Web", "shop.Admin"})
	w.Serve("cart-1-a", []string{"shop.Cart"})
	w.Write()
	a := s.StartAgent(t, "--source", w.Source()).WaitReady()
	delta := StartPersistentClient(s, t, "prod/delta", true, client.Memory{}, clusters...)
	sotw := StartPersistentClient(s, t, "prod/sotw", false, client.Memory{}, clusters...)
	delta.WaitEndpoints()
	sotw.WaitEndpoints()
	var carts []*corev1.Pod
	change := func(i int) {
		if len(carts) > 3 || len(carts) > 0 && rand.IntN(2) == 0 {
			w.Remove(carts[0])
			carts = carts[1:]
		} else {
			p, _ := w.Serve(fmt.Sprintf("cart-1-%d", i), []string{"shop.Cart"})
			carts = append(carts, p)
		}
		w.Write()
	}
	for round := range 8 {
		for i := range 5 {
			change(10*round + i)
		}
		a.Kill()
		change(10*round + 5)
		a = s.StartAgent(t, "--source", w.Source())
		for i := range 4 {
			change(10*round + 6 + i)
		}
		a.WaitReady()
		a.WaitAccepted("prod/delta")
		a.WaitAccepted("prod/sotw", "cds", "eds")
	}
	want := map[string]bool{}
	for _, p := range w.Pods[1:] { // all pods except web-1-a
		want[fmt.Sprintf("%s:%d", p.Status.PodIP, p.Spec.Containers[0].Ports[0].ContainerPort)] = true
	}
	for _, f := range []*PersistentClient{delta, sotw} {
		rig.Eventually(t, testbed.Timeout, func() error {
			f.mu.Lock()
			defer f.mu.Unlock()
			got, err := testbed.EndpointsIn(f.memory, "prod/shop.Cart")
			if err == nil && !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(maps.Keys(want))) {
				err = errors.New(f.id + " does not have exactly the endpoints of all pods")
			}
			return err
		})
		if lost := f.Removed(); len(lost) != 0 {
			t.Errorf("%s lost %v", f.id, lost)
		}
	}
}

//go:build integration

package sidecars_test

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// An IPv6-only pod and a dual-stack pod are both discovered and called.
func TestIPv6PodsAreCalledThroughEnvoy(t *testing.T) {
	testbed.ForEachProtocol(t, func(t *testing.T, api string) {
		w, s := testbed.NewManifest(t), testbed.NewNode(t)
		six, err := demo.StartSample("six-1-a", "[::1]:0", []string{"shop.v1.Six"})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(six.Stop)
		w.Add(testbed.NewPod("six-1-a", "::1", six.Port()))
		both, server := w.Serve("both-1-a", []string{"shop.v1.Both"})
		both.Status.PodIPs = append(both.Status.PodIPs, corev1.PodIP{IP: "fd00::1"})
		a := s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
		e := s.StartSidecar(t, api, "prod/web")
		testbed.WaitAnsweredBy(t, e.Conn, "shop.v1.Six", "six-1-a")
		testbed.WaitAnsweredBy(t, e.Conn, "shop.v1.Both", "both-1-a")
		want := map[string]string{"shop.v1.Six": fmt.Sprintf("[::1]:%d", six.Port()), "shop.v1.Both": server.Addr()}
		for _, v := range a.Services() {
			if len(v.Endpoints) != 1 || v.Endpoints[0].Address != want[v.Name] {
				t.Errorf("%s has %+v, want %s", v.Name, v.Endpoints, want[v.Name])
			}
		}
		if st := a.Status(); st.Nacks != 0 {
			t.Errorf("status %+v", st)
		}
		e.CheckInSync()
	})
}

//go:build integration

package healthy_test

import (
	"fmt"
	"slices"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// This is the negative control: a test that cannot read a view would find no false alarm in it.
func TestRealFaultsRaiseAlarms(t *testing.T) {
	w := newWorld(t, history{tls: mtls.Disabled, routeKind: gateway.GRPCRoute, kinds: []kind{ordinary}})
	w.startWorkloads()
	cart := w.servers[0]

	cart.isBroken.Store(true)
	misspelled := []byte(`{"metadata":{"annotations":{"fingerpost.dev/wait-for-redy":"5s"}}}`)
	_, err := w.API.Client.CoreV1().Services(w.API.NS).
		Patch(t.Context(), cart.name, types.MergePatchType, misspelled, metav1.PatchOptions{})
	must(t, err)
	w.API.CreateRoute(t, gateway.GRPCRoute, "missing", "  - backendRefs: [{name: cart, port: 80}]")

	callsFailing := diagnosis.CallsFailing.Code
	want := []alarm{
		{view: "/calls", code: callsFailing},
		{view: "/explain/call", code: failing},
		{view: "/explain/workload", code: failing},
		{view: "/explain/service", code: failing},
		{view: "check", code: callsFailing},
		{view: "top", code: callsFailing},
		{view: "top --by pod", code: callsFailing},
		{view: "calls", code: callsFailing},
		{view: "explain call", code: failing},
		{view: "explain service", code: failing},
		{view: "map", code: callsFailing},
		{view: "Events", code: "AnnotationIgnored"},
		{view: "route status", code: "NoMatchingParent"},
	}
	rig.Eventually(t, testbed.Timeout, func() error {
		w.readViews()
		got := w.observer.allAlarms()
		for _, a := range want {
			if !slices.ContainsFunc(got, a.resembles) {
				return fmt.Errorf("%s has not reported %s; the alarms are %v", a.view, a.code, got)
			}
		}
		return nil
	})
	for _, a := range w.observer.allAlarms() {
		t.Log(a)
	}
}

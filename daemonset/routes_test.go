//go:build integration

package daemonset_test

import (
	"encoding/json"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
)

// Any agent can be elected to write route status. A stolen agent token must not allow rejecting routes on behalf of
// another controller.
func TestAgentCanOnlyChangeItsOwnRouteStatusEntries(t *testing.T) {
	s := withBase(t)
	crds := harness.GatewayCRDs(t)
	s.InstallCRDs(t, crds...)
	t.Cleanup(func() { s.RemoveCRDs(t, crds...) })
	ns := s.Namespace(t)
	agent := rest.CopyConfig(s.Config)
	agent.BearerToken = token(t, s, nil)
	// This holds also if another role allows the account to change routes.
	strong := rest.CopyConfig(s.Config)
	strong.Impersonate = rest.ImpersonationConfig{UserName: "system:serviceaccount:fingerpost:fingerpost", Groups: []string{"system:masters"}}
	clients := map[*rest.Config]dynamic.Interface{}
	for _, config := range []*rest.Config{s.Config, agent, strong} {
		client, err := dynamic.NewForConfig(config)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { harness.CloseIdleConnections(config) })
		clients[config] = client
	}
	entry := func(parent string, controller any, status string) any {
		return map[string]any{
			"parentRef": map[string]any{"name": parent}, "controllerName": controller,
			"conditions": []any{map[string]any{"type": "Accepted", "status": status, "reason": "Accepted", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}},
		}
	}
	for kind, resource := range map[string]string{"HTTPRoute": "httproutes", "GRPCRoute": "grpcroutes"} {
		gvr := schema.GroupVersionResource{Group: "gateway.networking.k8s.io", Version: "v1", Resource: resource}
		route := &unstructured.Unstructured{Object: map[string]any{
			"apiVersion": "gateway.networking.k8s.io/v1", "kind": kind, "metadata": map[string]any{"name": "cart"},
			"spec": map[string]any{"parentRefs": []any{map[string]any{"name": "a"}, map[string]any{"name": "b"}}},
		}}
		if _, err := clients[s.Config].Resource(gvr).Namespace(ns).Create(t.Context(), route, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
		patch := func(by *rest.Config, body any, sub ...string) error {
			text, err := json.Marshal(body)
			if err != nil {
				t.Fatal(err)
			}
			_, err = clients[by].Resource(gvr).Namespace(ns).Patch(t.Context(), "cart", types.MergePatchType, text, metav1.PatchOptions{}, sub...)
			return err
		}
		parents := func(entries ...any) any {
			return map[string]any{"status": map[string]any{"parents": append([]any{}, entries...)}}
		}
		others, own := entry("a", "example.com/gateway", "True"), entry("b", gateway.Controller, "True")
		if err := patch(s.Config, parents(others), "status"); err != nil {
			t.Fatal(err)
		}
		rig.Eventually(t, 30*time.Second, refusedBy("fingerpost-route-status", func() error { return patch(agent, parents(), "status") }))
		const only = "an agent may only change status.parents entries whose controllerName is fingerpost.dev/agent"
		for _, c := range []struct {
			name, want string
			entries    []any
		}{
			{"adds its own", "", []any{others, own}},
			{"changes its own", "", []any{others, entry("b", gateway.Controller, "False")}},
			{"changes another's", only, []any{entry("a", "example.com/gateway", "False"), own}},
			{"removes another's", only, []any{own}},
			{"adds one of another", only, []any{others, own, entry("b", "example.com/gateway", "False")}},
			{"takes another's for its own", only, []any{entry("a", gateway.Controller, "False"), own}},
			{"removes its own", "", []any{others}},
		} {
			checkRefused(t, kind+": "+c.name, patch(agent, parents(c.entries...), "status"), c.want)
		}
		checkRefused(t, kind+": the route", patch(strong, map[string]any{"spec": map[string]any{"hostnames": []any{"x.example"}}}), "may only change the status of a route")
		if err := patch(s.Config, parents(entry("a", "example.com/gateway", "False")), "status"); err != nil {
			t.Errorf("another controller: %v", err)
		}
	}
}

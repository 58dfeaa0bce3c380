//go:build integration

package mtls_test

import (
	"sync"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// The burst lasts until the cluster arrives. If Envoy deferred a part of it, those calls would hang.
func TestFirstCallsThatLoadTheirRulesAreEncrypted(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	n.API.InstallCRDs(t, harness.GatewayCRDs(t)...)
	n.AddService("canary", startServer(n, "canary-1-a", mtls.Strict, cartService))
	routes := n.API.Dynamic(t).Resource(schema.GroupVersionResource{Group: gateway.Group, Version: "v1", Resource: "grpcroutes"})
	cart, addresses := startServer(n, "cart-1-a", mtls.Strict, cartService), map[string]string{}
	for _, mode := range []string{mtls.Permissive, mtls.Strict} {
		addresses[mode] = n.AddService(mode, cart)
		_, err := routes.Namespace(n.API.NS).Create(t.Context(), &unstructured.Unstructured{Object: map[string]any{
			"apiVersion": gateway.Group + "/v1", "kind": gateway.GRPCRoute, "metadata": map[string]any{"name": mode},
			"spec": map[string]any{
				"parentRefs": []any{map[string]any{"group": "", "kind": "Service", "name": mode}},
				"rules":      []any{map[string]any{"backendRefs": []any{map[string]any{"name": "canary", "port": int64(80)}}}},
			},
		}}, metav1.CreateOptions{})
		must(t, err)
	}
	n.RestartAgent("--preload-no-routes")
	for mode, address := range addresses {
		web := n.NewPod(mode+"-1-a", mode).StartSidecar()
		web.WaitRedirected(address)
		conn := web.Dial(address)
		var calls sync.WaitGroup
		for range 1000 {
			calls.Go(func() {
				if pod, account, err := callAs(t, conn, cartService); pod != "canary-1-a" || account != mode {
					t.Errorf("%s: got pod %q, which saw %q: %v", mode, pod, account, err)
				}
			})
		}
		calls.Wait()
	}
}

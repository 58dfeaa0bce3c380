//go:build integration

package guides_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// Users copy the page's labeled client together with any of its namespaces, or with none.
func TestCallsSucceedWithTheLabelsOfEachGitOpsExample(t *testing.T) {
	n := newNode(t, "integrations#GitOps")
	client := field[map[string]string](n.guide, "Deployment", "spec.template.metadata.labels")
	for i, namespace := range append(n.manifests("Namespace"), &unstructured.Unstructured{}) {
		start := func(name string, own map[string]string) *testbed.TLSPod {
			labels := map[string]string{}
			maps.Copy(labels, namespace.GetLabels())
			maps.Copy(labels, own)
			if labels[injectLabel] == "" {
				return n.pod(name+"-1-a", mtls.Disabled, app(name))
			}
			return n.pod(name+"-1-a", cmp.Or(labels[mtls.Label], mtls.Disabled), app(name)).StartSidecar()
		}
		cart := fmt.Sprint("cart", i)
		start(cart, nil).Serve(cartService)
		n.waitCode(start(fmt.Sprint("web", i), client), n.setService(cart, grpcPort, app(cart)), codes.OK)
	}
}

// Argo CD reports a route as out of sync if the API server adds defaults to its lists.
func TestRoutesOfTheGuideAreStoredAsWritten(t *testing.T) {
	n := newNode(t, "gateway-api")
	for _, route := range n.manifests("GRPCRoute") {
		var stored unstructured.Unstructured
		must(t, stored.UnmarshalJSON([]byte(n.run("kubectl apply --server-side --dry-run=server -o json -f -", toJSON(t, route)))))
		if got, want := toJSON(t, stored.Object["spec"]), toJSON(t, route.Object["spec"]); got != want {
			t.Errorf("the page has\n%s\nwhich is stored as\n%s", want, got)
		}
	}
}

// The other tests cover the section about Argo Rollouts and Flagger.
func TestCallsFollowEachRouteOfTheGuide(t *testing.T) {
	n := newNode(t, "gateway-api")
	var mirrored atomic.Int64
	count := grpc.ChainUnaryInterceptor(func(ctx context.Context, r any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		if strings.Contains(info.FullMethod, cartService) {
			mirrored.Add(1)
		}
		return next(ctx, r)
	})
	n.pod("cart-1-a", mtls.Disabled, app("cart")).Serve(cartService)
	n.pod("canary-1-a", mtls.Disabled, app("canary")).Serve(cartService)
	n.pod("next-1-a", mtls.Disabled, app("next")).Serve(cartService, count)
	n.setService("cart-canary", grpcPort, app("canary"))
	n.setService("cart-next", grpcPort, app("next"))
	address := n.setService("cart", grpcPort, app("cart"))
	conn := n.waitCode(n.pod("web-1-a", mtls.Disabled, nil).StartSidecar(), address, codes.OK)

	t.Log("the canary route, for the method of the test's server")
	n.run("kubectl apply -f -", strings.Replace(toJSON(t, n.manifests("GRPCRoute")[0]), "Checkout", "Say", 1))
	waitShare(t, conn, "canary-1-a", 10)

	t.Log("the rules of HTTPRoutes")
	n.run("kubectl delete grpcroute cart -n "+n.API.NS, "")
	n.api.InstallCRDs(t, experimentalHTTPRoutes(t))
	const route = "apiVersion: gateway.networking.k8s.io/v1\nkind: HTTPRoute\nmetadata: {name: %s, namespace: %s}\n" +
		"spec:\n  parentRefs: [{group: '', kind: Service, name: cart}]\n  rules:\n%s"
	for i, block := range n.blocks("yaml") {
		if !strings.HasPrefix(block, "  - ") {
			continue
		}
		name := fmt.Sprint("example-", i)
		rig.Eventually(t, testbed.Timeout, func() error { // until the CRD has its new schema
			return n.shell("kubectl create -f -", fmt.Sprintf(route, name, n.API.NS, block)).Run()
		})
		rig.Eventually(t, testbed.Timeout, func() error {
			out := n.Agent.Run("explain", "call", "-o", "wide", "--from", n.API.NS+"/web-1-a", "--authority", "cart:50051", "/"+cartService+"/Say")
			if !strings.Contains(out, name) {
				return fmt.Errorf("the agent lacks the route %s:\n%s", name, out)
			}
			return nil
		})
		fixture.Sync(n.Agent)
		rig.Eventually(t, testbed.Timeout, func() error {
			waitShare(t, conn, "cart-1-a", 100)
			if strings.Contains(block, "RequestMirror") && mirrored.Load() == 0 {
				return errors.New("the mirror got no call")
			}
			return nil
		})
		n.run("kubectl delete httproute "+name+" -n "+n.API.NS, "")
	}
}

func experimentalHTTPRoutes(t *testing.T) *unstructured.Unstructured {
	dir, err := exec.CommandContext(t.Context(), "go", "list", "-m", "-f", "{{.Dir}}", "sigs.k8s.io/gateway-api").Output()
	must(t, err)
	text, err := os.ReadFile(strings.TrimSpace(string(dir)) + "/config/crd/experimental/gateway.networking.k8s.io_httproutes.yaml")
	must(t, err)
	crd := &unstructured.Unstructured{}
	must(t, yaml.Unmarshal(text, &crd.Object))
	return crd
}

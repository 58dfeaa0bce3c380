//go:build integration

package kube_test

import (
	"os"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/test/harness"
)

func TestPoliciesFollowTheirCRD(t *testing.T) {
	parse := func(text string) *unstructured.Unstructured {
		o := &unstructured.Unstructured{}
		if err := yaml.Unmarshal([]byte(text), o); err != nil {
			t.Fatal(err)
		}
		return o
	}
	manifest, err := os.ReadFile("../../daemonset/components/controller/authorization.yaml")
	if err != nil {
		t.Fatal(err)
	}
	api, crd := harness.StartAPIServer(t), parse(string(manifest))
	x := newClusterAt(t, api.Config)
	x.src.SetDiscoverInterval(50 * time.Millisecond)
	run(t, x.src)
	waitPolicies(t, x.src, "off: CRD not installed: AuthorizationPolicy")

	api.InstallCRDs(t, crd)
	policies := api.Dynamic(t).Resource(schema.GroupVersionResource{Group: authz.Group, Version: authz.Version, Resource: authz.Resource}).Namespace(api.Namespace(t))
	for _, mistake := range [][]string{
		{"ALLOW", "DENY"}, {"Deployment", "Service"}, {"Deployment", "Namespace"}, {", name: cart", ""}, {"sources", "source"},
		{"type: ServiceAccount", "type: Workload"}, {"name: web", `name: web, namespace: "*"`}, {"[Get]", "[]"}, {"shop.Cart", "/shop.Cart"},
		{"[Get]", `["Get*"]`}, {"shop.Cart", `"*"`},
	} {
		o := parse(strings.NewReplacer(mistake...).Replace(cartPolicy))
		data, _ := o.MarshalJSON()
		p, _ := authz.Decode(data)
		if _, err := policies.Create(t.Context(), o, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}}); err == nil || p.Err == nil {
			t.Errorf("of %q the API server says %v, the agent %v", mistake, err, p.Err)
		}
	}
	if _, err := policies.Create(t.Context(), parse(cartPolicy), metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	waitPolicies(t, x.src, "on: 1 enforced")

	t.Run("a forbidden list is no empty list", func(t *testing.T) {
		config := rest.CopyConfig(api.Config)
		config.Impersonate.UserName = "without-rights"
		y := newClusterAt(t, config)
		run(t, y.src)
		if waitPolicies(t, y.src, "forbidden"); y.store.Policies().IsKnown() {
			t.Error("the policies count as known")
		}
	})

	api.RemoveCRDs(t, crd)
	if waitPolicies(t, x.src, "off: CRD not installed: AuthorizationPolicy"); len(x.store.Policies().All()) > 0 {
		t.Error("a policy is left")
	}
}

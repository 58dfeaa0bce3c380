//go:build integration

package kube_test

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/test/harness"
)

// gatewayFixture writes objects of the Gateway API in one version.
type gatewayFixture struct {
	t      *testing.T
	client dynamic.Interface
	ns     string
}

func (w *gatewayFixture) put(kind, version, name, spec string) {
	w.t.Helper()
	o := &unstructured.Unstructured{}
	text := fmt.Sprintf(`{"apiVersion":"gateway.networking.k8s.io/%s","kind":%q,"metadata":{"namespace":%q,"name":%q},"spec":%s}`, version, kind, w.ns, name, spec)
	if err := json.Unmarshal([]byte(text), &o.Object); err != nil {
		w.t.Fatal(err)
	}
	if _, err := w.resource(kind, version).Apply(w.t.Context(), name, o, metav1.ApplyOptions{FieldManager: "test", Force: true}); err != nil {
		w.t.Fatal(err)
	}
}

func (w *gatewayFixture) remove(kind, version, name string) {
	w.t.Helper()
	if err := w.resource(kind, version).Delete(w.t.Context(), name, metav1.DeleteOptions{}); err != nil {
		w.t.Fatal(err)
	}
}

func (w *gatewayFixture) resource(kind, version string) dynamic.ResourceInterface {
	return w.client.Resource(schema.GroupVersionResource{Group: "gateway.networking.k8s.io", Version: version, Resource: strings.ToLower(kind) + "s"}).Namespace(w.ns)
}

// servedIn returns the CRD with these versions, the first of them stored. A version that the CRD
// lacks is a copy of v1.
func servedIn(crd *unstructured.Unstructured, names ...string) *unstructured.Unstructured {
	crd = crd.DeepCopy()
	versions, _, _ := unstructured.NestedSlice(crd.Object, "spec", "versions")
	var left []any
	for i, name := range names {
		v := versions[0].(map[string]any)
		for _, have := range versions {
			if have.(map[string]any)["name"] == name {
				v = have.(map[string]any)
			}
		}
		v = (&unstructured.Unstructured{Object: v}).DeepCopy().Object
		v["name"], v["storage"], v["served"] = name, i == 0, true
		left = append(left, v)
	}
	_ = unstructured.SetNestedSlice(crd.Object, left, "spec", "versions")
	unstructured.RemoveNestedField(crd.Object, "status")
	return crd
}

// The CRDs are missing at first, are created, deleted, and created again with older versions.
func TestRoutesFollowTheirCRDs(t *testing.T) {
	api := harness.StartAPIServer(t)
	crds := harness.GatewayCRDs(t)
	x := newClusterAt(t, api.Config)
	x.src.SetDiscoverInterval(50 * time.Millisecond)
	run(t, x.src)
	waitSynced(t, x.src)
	const none = "off: CRDs not installed: HTTPRoute, GRPCRoute, ReferenceGrant"
	x.waitRoutes(t, none)

	w := &gatewayFixture{t: t, client: api.Dynamic(t), ns: api.Namespace(t)}
	route := func(kind, name string, generation int, backend string) string {
		return fmt.Sprintf("%s %s/%s %d to %s", kind, w.ns, name, generation, backend)
	}
	web, other := w.ns+"/web true", "kube-system/web falseRefNotPermitted"
	api.InstallCRDs(t, crds...)
	w.put("HTTPRoute", "v1", "a", toWeb)
	w.put("GRPCRoute", "v1", "a", toWeb)
	w.put("HTTPRoute", "v1", "b", toOther)
	x.waitRoutes(t, "on", route("GRPCRoute", "a", 1, web), route("HTTPRoute", "a", 1, web), route("HTTPRoute", "b", 1, other))

	w.put("HTTPRoute", "v1", "a", toOther)
	x.waitRoutes(t, "on", route("GRPCRoute", "a", 1, web), route("HTTPRoute", "a", 2, other), route("HTTPRoute", "b", 1, other))
	system := &gatewayFixture{t: t, client: w.client, ns: "kube-system"}
	grant := fmt.Sprintf(`{"from":[{"group":"gateway.networking.k8s.io","kind":"HTTPRoute","namespace":%q}],"to":[{"group":"","kind":"Service"}]}`, w.ns)
	system.put("ReferenceGrant", "v1", "g", grant)
	granted := "kube-system/web true"
	x.waitRoutes(t, "on", route("GRPCRoute", "a", 1, web), route("HTTPRoute", "a", 2, granted), route("HTTPRoute", "b", 1, granted))
	system.remove("ReferenceGrant", "v1", "g")
	w.remove("HTTPRoute", "v1", "b")
	x.waitRoutes(t, "on", route("GRPCRoute", "a", 1, web), route("HTTPRoute", "a", 2, other))

	// A kind is deleted with its routes.
	api.RemoveCRDs(t, crds[0])
	x.waitRoutes(t, "on: CRDs not installed: HTTPRoute", route("GRPCRoute", "a", 1, web))
	api.RemoveCRDs(t, crds[1:]...)
	x.waitRoutes(t, none)

	// The kinds are created again as in an older cluster.
	old := []*unstructured.Unstructured{servedIn(crds[0], "v1beta1"), servedIn(crds[1], "v1alpha2"), servedIn(crds[2], "v1beta1")}
	api.InstallCRDs(t, old...)
	w.put("HTTPRoute", "v1beta1", "a", toOther)
	w.put("GRPCRoute", "v1alpha2", "a", toWeb)
	system.put("ReferenceGrant", "v1beta1", "g", grant)
	x.waitRoutes(t, "on: HTTPRoute uses older version v1beta1; GRPCRoute uses older version v1alpha2; ReferenceGrant uses older version v1beta1",
		route("GRPCRoute", "a", 1, web), route("HTTPRoute", "a", 1, granted))

	// v1 is served too, and is read from now on.
	for i, version := range []string{"v1beta1", "v1alpha2", "v1beta1"} {
		api.InstallCRDs(t, servedIn(crds[i], version, "v1"))
	}
	x.waitRoutes(t, "on", route("GRPCRoute", "a", 1, web), route("HTTPRoute", "a", 1, granted))
	w.put("GRPCRoute", "v1", "b", toWeb)
	x.waitRoutes(t, "on", route("GRPCRoute", "a", 1, web), route("GRPCRoute", "b", 1, web), route("HTTPRoute", "a", 1, granted))
	api.RemoveCRDs(t, crds...)
	x.waitRoutes(t, none)

	// A version with unknown fields.
	unknown := servedIn(crds[0], "v7")
	api.InstallCRDs(t, unknown)
	x.waitRoutes(t, "off: HTTPRoute is only available in unsupported version v7; CRDs not installed: GRPCRoute, ReferenceGrant")
	api.RemoveCRDs(t, unknown)

	if st := x.src.Status(); st.Error != "" || !st.Synced || st.StaleSeconds != 0 {
		t.Errorf("status %+v", st)
	}
}

// Users apply CRDs and routes together, so the source must not wait for periodic discovery.
func TestNewCRDsAreNoticedWithoutPolling(t *testing.T) {
	api := harness.StartAPIServer(t)
	crds := harness.GatewayCRDs(t)
	x := newClusterAt(t, withAgentRole(t, api).Config)
	x.src.SetDiscoverInterval(time.Hour)
	run(t, x.src)
	waitSynced(t, x.src)
	x.waitRoutes(t, "off: CRDs not installed: HTTPRoute, GRPCRoute, ReferenceGrant")
	w := &gatewayFixture{t: t, client: api.Dynamic(t), ns: api.Namespace(t)}
	api.InstallCRDs(t, crds[1])
	w.put("GRPCRoute", "v1", "a", toWeb)
	route := fmt.Sprintf("GRPCRoute %s/a 1 to %[1]s/web true", w.ns)
	x.waitRoutes(t, "on: CRDs not installed: HTTPRoute, ReferenceGrant", route)
	api.InstallCRDs(t, crds[2], crds[0])
	x.waitRoutes(t, "on", route)
	api.RemoveCRDs(t, crds...)
}

// withAgentRole returns the API server as a user who has only the agent's ClusterRole sees it.
func withAgentRole(t *testing.T, api *harness.APIServer) *harness.APIServer {
	t.Helper()
	text, err := os.ReadFile("../../daemonset/base/rbac.yaml")
	if err != nil {
		t.Fatal(err)
	}
	for document := range strings.SplitSeq(string(text), "\n---\n") {
		var o unstructured.Unstructured
		if err := yaml.Unmarshal([]byte(document), &o.Object); err != nil {
			t.Fatal(err)
		}
		if !strings.HasPrefix(o.GetKind(), "ClusterRole") || o.GetName() != "fingerpost" {
			continue
		}
		resource := o.GroupVersionKind().GroupVersion().WithResource(strings.ToLower(o.GetKind()) + "s")
		if _, err := api.Dynamic(t).Resource(resource).Create(t.Context(), &o, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	agent := &harness.APIServer{Config: rest.CopyConfig(api.Config)}
	agent.Config.Impersonate.UserName = "system:serviceaccount:fingerpost:fingerpost"
	pods := agent.Dynamic(t).Resource(schema.GroupVersionResource{Version: "v1", Resource: "pods"})
	rig.Eventually(t, time.Minute, func() error {
		_, err := pods.List(t.Context(), metav1.ListOptions{})
		return err
	})
	return agent
}

// A restarting API server must never appear to have no routes.
func TestRestartOfTheAPIServerKeepsRoutes(t *testing.T) {
	api := harness.StartAPIServer(t)
	api.InstallCRDs(t, harness.GatewayCRDs(t)...)
	w := &gatewayFixture{t: t, client: api.Dynamic(t), ns: api.Namespace(t)}
	w.put("HTTPRoute", "v1", "a", toWeb)
	x := newClusterAt(t, api.Config)
	x.src.SetDiscoverInterval(5 * time.Millisecond)
	run(t, x.src)
	waitSynced(t, x.src)
	web := nodecache.Name{Namespace: w.ns, Name: "web"}
	x.waitRoutes(t, "on", fmt.Sprintf("HTTPRoute %s/a 1 to %s true", w.ns, web))
	logged := len(x.log.get())
	api.Stop()
	eventually(t, func() string {
		if st := x.src.Status(); st.Error == "" {
			return "the source has not noticed"
		}
		return ""
	})
	api.Restart(t)
	eventually(t, func() string { return x.src.Status().Error })
	w.put("GRPCRoute", "v1", "b", toWeb)
	x.waitRoutes(t, "on", fmt.Sprintf("GRPCRoute %s/b 1 to %s true", w.ns, web), fmt.Sprintf("HTTPRoute %s/a 1 to %s true", w.ns, web))
	for _, line := range x.log.get()[logged:] {
		if strings.Contains(line, "Gateway API") && !strings.Contains(line, "state=on") {
			t.Errorf("logged %q", line)
		}
	}
}

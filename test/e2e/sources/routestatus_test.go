//go:build integration

package sources_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"

	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// WaitConditions waits until a route has exactly these conditions, as "TYPE=STATUS/REASON", and
// returns the route.
func WaitConditions(c *testbed.Cluster, routes dynamic.ResourceInterface, name string, want ...string) *unstructured.Unstructured {
	c.T.Helper()
	var o *unstructured.Unstructured
	rig.Eventually(c.T, testbed.Timeout, func() (err error) {
		if o, err = routes.Get(c.T.Context(), name, metav1.GetOptions{}); err != nil {
			return err
		}
		var got []string
		parents, _, _ := unstructured.NestedSlice(o.Object, "status", "parents")
		for _, p := range parents {
			conditions, _, _ := unstructured.NestedSlice(p.(map[string]any), "conditions")
			for _, cond := range conditions {
				cond := cond.(map[string]any)
				got = append(got, fmt.Sprintf("%s=%s/%s", cond["type"], cond["status"], cond["reason"]))
			}
		}
		if !slices.Equal(got, want) {
			return fmt.Errorf("route %s has the conditions %q, want %q", name, got, want)
		}
		return nil
	})
	return o
}

// checkAnnotationIsReported annotates a route of the Service web, and returns the Event that must follow.
func checkAnnotationIsReported(c *testbed.Cluster, a *testbed.Agent, routes dynamic.ResourceInterface, name string) string {
	const want = "annotation fingerpost.dev/retry-on has no effect on the route: move it to the pod template"
	ctx, patch := c.T.Context(), []byte(`{"metadata":{"annotations":{"fingerpost.dev/retry-on":"reset"}}}`)
	if _, err := routes.Patch(ctx, name, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		c.T.Fatal(err)
	}
	rig.Eventually(c.T, testbed.Timeout, func() error {
		o, err := routes.Get(ctx, name, metav1.GetOptions{})
		if err == nil && !strings.Contains(fmt.Sprint(o.Object["status"]), "Route is accepted; "+want) {
			err = fmt.Errorf("status is %v", o.Object["status"])
		}
		return err
	})
	var report preflight.Report
	if err := preflight.Cluster(ctx, &report, c.Config, "fingerpost"); err != nil {
		c.T.Fatal(err)
	}
	explained := a.Run("explain", "service", c.NS+"/web", "-o", "json")
	for _, got := range []string{fmt.Sprint(report.Findings), explained} {
		if !strings.Contains(got, "GRPCRoute "+c.NS+"/"+name+": "+want) {
			c.T.Errorf("the annotation is not reported in:\n%s", got)
		}
	}
	return "Warning AnnotationIgnored GRPCRoute/" + name + " x1: " + want
}

// One of two agents writes route statuses, with the DaemonSet's RBAC permissions. An agent that loses permission
// reports that in its own status, and still serves clients.
func TestOneAgentWritesRouteStatuses(t *testing.T) {
	testbed.RequireOwnNetwork(t)
	c := testbed.NewCluster(t)
	crds := harness.GatewayCRDs(t)
	c.InstallCRDs(t, crds...)
	t.Cleanup(func() { c.RemoveCRDs(t, crds...) })
	a := StartReporter(c, "n1")
	WaitReports(a, "on: writer")
	b := StartReporter(c, "n2")
	WaitReports(b, "on: follower of n1-")
	routes := c.Dynamic(t).Resource(schema.GroupVersionResource{Group: "gateway.networking.k8s.io", Version: "v1", Resource: "grpcroutes"}).Namespace(c.NS)
	create := func(name string) {
		t.Helper()
		if _, err := routes.Create(t.Context(), grpcRoute(c.NS, name), metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	create("r")
	WaitConditions(c, routes, "r", "Accepted=False/NoMatchingParent", "ResolvedRefs=False/BackendNotFound")
	said := []string{
		"Warning RefsNotResolved GRPCRoute/r x1: BackendNotFound: rule 0, backend 0: Service " + c.NS + "/web not found; create it or fix backendRefs. Calls routed to these backends fail",
		"Warning RouteNotAccepted GRPCRoute/r x1: Not accepted by Service " + c.NS + "/web: NoMatchingParent: Service " + c.NS + "/web not found; create it or fix parentRefs",
	}
	WaitEvents(c, said...)
	_, err := c.Client.CoreV1().Services(c.NS).Create(t.Context(), &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: "web"}, Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{Name: "api", Port: 80}}},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	WaitConditions(c, routes, "r", "Accepted=True/Accepted", "ResolvedRefs=True/ResolvedRefs")
	said = slices.Insert(said, 0, checkAnnotationIsReported(c, a, routes, "r"))
	WaitEvents(c, said...)
	settled := WaitConditions(c, routes, "r", "Accepted=True/Accepted", "ResolvedRefs=True/ResolvedRefs")

	// The next agent is elected after the right was removed.
	role, err := c.Client.RbacV1().ClusterRoles().Get(t.Context(), "fingerpost-reports", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	full := role.DeepCopy()
	role.Rules = slices.DeleteFunc(role.Rules, func(r rbacv1.PolicyRule) bool { return slices.Contains(r.Resources, "grpcroutes/status") })
	if _, err := c.Client.RbacV1().ClusterRoles().Update(t.Context(), role, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	grant := func(ctx context.Context) error {
		full.ResourceVersion = ""
		_, err := c.Client.RbacV1().ClusterRoles().Update(ctx, full, metav1.UpdateOptions{})
		return err
	}
	t.Cleanup(func() {
		if err := grant(context.Background()); err != nil { // later tests need the permission
			t.Error(err)
		}
	})
	rig.Eventually(t, testbed.Timeout, func() error { // the authorizer learns of the change by a watch
		review, err := c.Client.AuthorizationV1().SubjectAccessReviews().Create(t.Context(), &authorizationv1.SubjectAccessReview{
			Spec: authorizationv1.SubjectAccessReviewSpec{User: "system:serviceaccount:fingerpost:fingerpost", ResourceAttributes: &authorizationv1.ResourceAttributes{
				Namespace: c.NS, Verb: "patch", Group: "gateway.networking.k8s.io", Resource: "grpcroutes", Subresource: "status", Name: "s",
			}},
		}, metav1.CreateOptions{})
		if err != nil || review.Status.Allowed {
			return fmt.Errorf("the agent still has permission to write statuses: %v", err)
		}
		return nil
	})
	a.Stop()
	b.Stop()
	b = StartReporter(c, "n2") // is elected immediately
	create("s")
	WaitReports(b, "off: failed to write route statuses: grpcroutes.gateway.networking.k8s.io \"s\" is forbidden")
	CreateDeclared(c, "web-1-a", "50051=shop.v1.Cart")
	b.WaitProviderIn(c.NS, "shop.v1.Cart", "web-1-a, 0 conflicting")
	b.WaitReady()
	if err := grant(t.Context()); err != nil {
		t.Fatal(err)
	}
	WaitConditions(c, routes, "s", "Accepted=True/Accepted", "ResolvedRefs=True/ResolvedRefs")
	WaitReports(b, "on: writer")
	b.WaitMetric(`fingerpost_route_statuses_total{result="written"}`, "1")
	if o, err := routes.Get(t.Context(), "r", metav1.GetOptions{}); err != nil || o.GetResourceVersion() != settled.GetResourceVersion() {
		t.Errorf("the status of r was written again: %v", err)
	}
	WaitEvents(c, said...)
	b.WaitLoggedOnce("cannot write Events or route statuses")
}

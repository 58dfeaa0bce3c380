//go:build integration

package healthy_test

import (
	"encoding/json"
	"fmt"
	"strings"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// addRoute splits the workload's calls between its Service and a canary Service, as a canary release does. The backend
// exists before the route, and starts with weight 0.
func (l *workload) addRoute() {
	w := l.w
	l.canary = l.newService(l.name + "-canary")
	w.interleave([]func(){l.canary.create}, []func(){l.canary.writeSlice})
	toCanary := explainCall(w.web.ID, l)
	toCanary.authority = fmt.Sprint(l.canary.name, ":", servicePort)
	w.waitForExplanation(toCanary, "the agent has the canary's endpoints", func(e *explanation) bool {
		return e.Code == "OK"
	})
	w.observer.watch(explainService(w.qualified(l.canary.name)))

	w.API.CreateRoute(w.T, w.history.routeKind, l.name, "    "+l.routeRules(0))
	l.waitForRouteStatus()
	l.waitUntilRouted(true)
	w.waitForCalls()
	l.changeRoute()
}

// changeRoute gives the canary a new share of the calls.
func (l *workload) changeRoute() {
	w := l.w
	patch := fmt.Appendf(nil, `{"spec":{"rules":%s}}`, l.routeRules(10+w.rand.IntN(91)))
	_, err := w.routes().Patch(w.T.Context(), l.name, types.MergePatchType, patch, metav1.PatchOptions{})
	must(w.T, err)
	l.waitForRouteStatus()
}

// deleteRoute deletes the route, and then the canary Service.
func (l *workload) deleteRoute() {
	w := l.w
	must(w.T, w.routes().Delete(w.T.Context(), l.name, metav1.DeleteOptions{}))
	l.waitUntilRouted(false)
	w.waitForCalls()
	w.observer.unwatch(explainService(w.qualified(l.canary.name)))
	w.interleave([]func(){l.canary.delete}, []func(){l.canary.deleteSlice})
	l.canary = nil
}

// routeRules returns the route's rules as JSON. Only an HTTPRoute can have timeouts, and no call reaches them.
func (l *workload) routeRules(canaryWeight int) string {
	type object = map[string]any
	w := l.w
	rule := object{"backendRefs": []object{
		{"name": l.service.name, "port": servicePort, "weight": 100 - canaryWeight},
		{"name": l.canary.name, "port": servicePort, "weight": canaryWeight},
	}}
	if w.history.routeKind == gateway.HTTPRoute {
		rule["timeouts"] = object{"request": fmt.Sprint(2+w.rand.IntN(8), "m")}
	}
	text, err := json.Marshal([]object{rule})
	must(w.T, err)
	return string(text)
}

func (w *world) routes() dynamic.ResourceInterface {
	resource := schema.GroupVersionResource{
		Group:    gateway.Group,
		Version:  "v1",
		Resource: strings.ToLower(w.history.routeKind) + "s",
	}
	return w.API.Dynamic(w.T).Resource(resource).Namespace(w.API.NS)
}

func (l *workload) waitUntilRouted(want bool) {
	w := l.w
	w.waitForExplanation(explainCall(w.web.ID, l), fmt.Sprint("the call has a route: ", want),
		func(e *explanation) bool { return (e.Route != "") == want })
}

// waitForRouteStatus waits until the agent has written the status of the route's current generation. It does not
// wait for the successor of a killed or replaced agent, which follows the old Lease for a minute or more.
func (l *workload) waitForRouteStatus() {
	w := l.w
	rig.Eventually(w.T, testbed.Timeout, func() error {
		if w.Agent.Status().Components["reports"].Reason == health.Follower {
			return nil
		}
		route, err := w.routes().Get(w.T.Context(), l.name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		accepted := meta.FindStatusCondition(w.conditionsOf(route), "Accepted")
		if accepted == nil || accepted.ObservedGeneration != route.GetGeneration() {
			return fmt.Errorf("generation %d of route %s has the status %v", route.GetGeneration(), l.name, route.Object["status"])
		}
		return nil
	})
	w.readRouteStatuses()
}

func (w *world) readRouteStatuses() {
	routes, err := w.routes().List(w.T.Context(), metav1.ListOptions{})
	must(w.T, err)
	for _, route := range routes.Items {
		for _, c := range w.conditionsOf(&route) {
			isHealthy := c.Status == metav1.ConditionTrue && (c.Type == "Accepted" || c.Type == "ResolvedRefs")
			if !isHealthy {
				w.observer.record(alarm{view: "route status", code: c.Reason, text: route.GetName() + ": " + c.Message})
			}
		}
	}
}

func (w *world) conditionsOf(route *unstructured.Unstructured) (conditions []metav1.Condition) {
	var decoded struct {
		Status struct {
			Parents []struct {
				Conditions []metav1.Condition `json:"conditions"`
			} `json:"parents"`
		} `json:"status"`
	}
	must(w.T, runtime.DefaultUnstructuredConverter.FromUnstructured(route.Object, &decoded))
	for _, parent := range decoded.Status.Parents {
		conditions = append(conditions, parent.Conditions...)
	}
	return conditions
}

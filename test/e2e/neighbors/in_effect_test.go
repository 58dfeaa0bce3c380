//go:build integration

package neighbors_test

import (
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// deploy creates a pod of a Deployment's revision that exports three gRPC services, and returns its name.
func (b *neighbor) deploy(workload string, revision int) string {
	owner, name := fmt.Sprint(workload, "-", revision), b.newName()
	b.remotePod(name, object{
		"annotations": object{annotations.Services: fmt.Sprintf("50051=%s.A,%[1]s.B,%[1]s.C", workload), annotations.Export: "*"},
		"labels":      object{"pod-template-hash": fmt.Sprint(revision)},
		"ownerReferences": []any{object{
			"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": owner, "uid": b.NS + owner, "controller": true,
		}},
	}, object{})
	return name
}

// buildLargeNamespace creates more ordinary objects than the budgets of v0.6.0 had room for.
func (b *neighbor) buildLargeNamespace() {
	for range 700 {
		b.createRoute(gateway.GRPCRoute, usualRoute("api", "api")["spec"].(object)["rules"].([]any)...)
	}
	for i := range 160 {
		b.deploy(fmt.Sprint("app", i), 1)
	}
}

// sync waits until the agent has seen the neighbor's earlier routes, pods and Services.
func (b *neighbor) sync() {
	name := b.newName()
	b.remotePod(name, object{}, object{})
	b.service(name, 0)
	b.create(gateway.HTTPRoute, name, route(name, rule(1, nil)))
	call := url.Values{"from": {b.victim.NS + "/web-1-a"}, "authority": {name + "." + b.NS + ":80"}, "path": {"/m0"}, "method": {"GET"}}
	rig.Eventually(b.T, testbed.Timeout, func() error {
		if code, text, _ := b.node.Agent.Get("/explain/pod?name=" + b.NS + "/" + name); code != http.StatusOK {
			return fmt.Errorf("the agent lacks the last pod: %s", text)
		}
		if _, text, _ := b.node.Agent.Get("/explain/call?" + call.Encode()); !strings.Contains(text, "HTTPRoute") {
			return fmt.Errorf("the agent lacks the last route: %s", text)
		}
		return nil
	})
}

func (b *neighbor) explain(service string) string {
	_, text, err := b.node.Agent.Get("/explain/service?name=" + b.NS + "/" + service)
	must(b.T, err)
	return text
}

var invalidPolicy = regexp.MustCompile(`(\d+) invalid`)

// inEffect returns the neighbor's routes, gRPC services and number of invalid policies.
func (b *neighbor) inEffect() (all []string) {
	for _, name := range b.parents {
		if !strings.Contains(b.explain(name), budget.ProblemCode) {
			all = append(all, "route "+name)
		}
	}
	for _, s := range b.node.Agent.Services() {
		if s.Namespace == b.NS {
			all = append(all, "service "+s.Name)
		}
	}
	return append(all, "policies: "+invalidPolicy.FindString(b.node.Agent.Part("authorization")))
}

// checkInEffect fails the test if some of the given objects are no longer in effect.
func (b *neighbor) checkInEffect(t *testing.T, step string, before []string) {
	b.sync()
	now := b.inEffect()
	lost := slices.DeleteFunc(slices.Clone(before), func(object string) bool { return slices.Contains(now, object) })
	if len(lost) > 0 {
		t.Errorf("%s, %d of %d objects are no longer in effect: %.200q", step, len(lost), len(before), lost)
	}
}

// createElders creates small objects before all others, and returns the function that makes them grow, scale and roll out.
func (b *neighbor) createElders() (disturb func()) {
	b.service("elder", 0)
	b.create(gateway.HTTPRoute, "elder", route("elder", rule(1, nil)))
	b.create(authz.Kind, "elder", policy(1))
	pod := b.deploy("elder", 1)
	return func() {
		must(b.T, b.patch(gateway.HTTPRoute, "elder", toJSON(b.T, route("elder", rule(64, nil)))))
		must(b.T, b.patch(authz.Kind, "elder", toJSON(b.T, policy(3))))
		must(b.T, b.patch("Service", "elder", `{"spec":{"ports":[{"name":"grpc","port":80},{"name":"grpc-2","port":81}]}}`))
		must(b.T, b.client("EndpointSlice").Delete(b.T.Context(), "api", metav1.DeleteOptions{}))
		b.slice("api", 1000, []any{object{"name": "grpc", "port": 80}})
		for range 20 {
			b.deploy("elder", 2)
		}
		must(b.T, b.client("Pod").Delete(b.T.Context(), pod, metav1.DeleteOptions{GracePeriodSeconds: new(int64(0))}))
	}
}

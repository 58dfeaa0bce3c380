//go:build integration

package proxyless_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// waitRouted waits until the calls, written without xds:///, return the given results. An uppercase result is an error
// code.
func (p *grpcProgram) waitRouted(t *testing.T, want map[string]string) {
	t.Helper()
	for call, answer := range want {
		rig.Eventually(t, testbed.Timeout, func() error {
			verb, rest, _ := strings.Cut(call, " ")
			got, err := p.do("%s xds:///%s", verb, rest)
			if err != nil {
				got, _, _ = strings.Cut(err.Error(), " ")
			}
			if got, _, _ = strings.Cut(got, ":"); got != answer {
				return fmt.Errorf("%s: %s, %w; want %s", call, got, err, answer)
			}
			return nil
		})
	}
}

// Routes are added, changed and removed while each client makes calls continuously. No call fails and no resource is
// rejected.
func TestProxylessClientsFollowRoutes(t *testing.T) {
	forEachProgram(t, func(t *testing.T, s *testbed.Node, start func() *grpcProgram) {
		m := &testbed.RouteNode{Manifest: testbed.NewManifest(t), Node: s, ServiceObjects: map[string][]any{}, RouteObjects: map[string]any{}}
		both := []string{"shop.v1.Cart", "shop.v1.Extra"}
		for _, name := range []string{"cart", "canary"} {
			pod, _ := m.Serve(name+"-1-a", both)
			m.AddService(name, pod)
		}
		m.Apply()
		p := start()
		p.waitAnsweredBy(t, cartTargets[1:], "shop.v1.Cart", "cart-1-a")
		answered, stop := p.callConstantly(t, cartTargets[1:], "shop.v1.Cart")

		m.SetRoute("GRPCRoute", "prod", "split", "cart", `
  - matches: [{method: {service: shop.v1.Cart, method: Watch}}, {method: {service: shop.v1.Extra}}]
    backendRefs: [{name: canary, port: 80}]
  - matches: [{headers: [{name: X-Tester, value: "yes"}]}, {headers: [{name: x-team, type: RegularExpression, value: "red|blue"}]}]
    backendRefs: [{name: canary, port: 80}]
  - matches: [{method: {type: RegularExpression, service: "none[.]v[0-9]|nothing"}}]
    backendRefs: [{name: later, port: 80}]
  - backendRefs: [{name: cart, port: 80}]
`)
		m.Apply()
		p.waitRouted(t, map[string]string{
			"unary cart.prod:80 /shop.v1.Extra/Say":              "canary-1-a",
			"watch cart.prod:80 /shop.v1.Cart/Watch":             "canary-1-a",
			"unary cart.prod:80 /shop.v1.Cart/Say":               "cart-1-a",
			"unary cart /shop.v1.Cart/Say x-tester=yes":          "canary-1-a",
			"unary cart.prod /shop.v1.Cart/Say x-team=blue":      "canary-1-a",
			"unary cart.prod /shop.v1.Cart/Say x-team=blueberry": "cart-1-a",
			"unary cart.prod /none.v1/Say":                       "UNAVAILABLE",
			"unary shop.v1.Extra /shop.v1.Extra/Say":             "cart-1-a", // routes do not apply to gRPC service names
		})
		got := m.Agent.Run("explain", "call", "-o", "wide", "--from", "prod/web", "--authority", "cart.prod:80", "/shop.v1.Extra/Say")
		if !strings.Contains(got, "matched rule 0 of GRPCRoute prod/split") || !strings.Contains(got, "canary-1-a") {
			t.Errorf("explain call:\n%s", got)
		}

		m.SetRoute("GRPCRoute", "prod", "split", "cart", `
  - backendRefs: [{name: cart, port: 80, weight: 1}, {name: canary, port: 80, weight: 3}]
`)
		m.Apply()
		p.waitAnsweredBy(t, cartTargets[1:], "shop.v1.Cart", "canary-1-a", "cart-1-a")
		const calls = 400
		canary := 0
		for range calls {
			who, err := p.unary("cart.prod:80", "shop.v1.Cart")
			if err != nil {
				t.Fatal(err)
			}
			if who == "canary-1-a" {
				canary++
			}
		}
		if canary < calls*6/10 || canary > calls*9/10 { // 8 standard deviations below the mean, 7 above
			t.Errorf("%d of %d calls go to the backend with three quarters of the weight", canary, calls)
		}

		// The agent is killed and started again while the route exists.
		m.Agent.Kill()
		testbed.WaitMoreCalls(t, answered)
		m.Agent = s.StartAgent(t, "--source", m.Source()).WaitReady()
		m.Agent.WaitAccepted("prod/web")

		// An HTTPRoute also matches gRPC calls.
		delete(m.RouteObjects, "GRPCRoute"+"prod"+"split")
		m.SetRoute("HTTPRoute", "prod", "web", "cart", `
  - matches: [{path: {type: PathPrefix, value: /shop.v1.Extra}}]
    filters: [{type: ResponseHeaderModifier, responseHeaderModifier: {set: [{name: a, value: b}]}}]
    backendRefs: [{name: canary, port: 80}]
  - matches: [{path: {type: Exact, value: /shop.v1.Extra/Watch}}]
    filters: [{type: RequestHeaderModifier, requestHeaderModifier: {remove: [authorization]}}]
    backendRefs: [{name: canary, port: 80}]
  - matches: [{path: {type: PathPrefix, value: /moved.v1.Cart}}]
    filters: [{type: RequestRedirect, requestRedirect: {hostname: elsewhere}}]
  - matches: [{path: {type: PathPrefix, value: /}, method: GET}, {path: {type: PathPrefix, value: /}, queryParams: [{name: a, value: b}]}]
    backendRefs: [{name: canary, port: 80}]
  - matches: [{path: {type: Exact, value: /shop.v1.Cart/Say}}]
    timeouts: {request: 1m}
    backendRefs: [{name: cart, port: 80}]
`)
		m.Apply()
		p.waitAnsweredBy(t, cartTargets[1:], "shop.v1.Cart", "cart-1-a")
		p.waitRouted(t, map[string]string{
			"unary cart.prod:80 /shop.v1.Extra/Say":   "canary-1-a",
			"unary cart.prod:80 /moved.v1.Cart/Say":   "UNAVAILABLE",
			"watch cart.prod:80 /shop.v1.Extra/Watch": "UNAVAILABLE",
			"watch cart.prod:80 /shop.v1.Cart/Watch":  "UNAVAILABLE", // no rule matches
		})
		for path, want := range map[string]string{
			"/shop.v1.Extra/Say":   "header modification: not supported by proxyless gRPC",
			"/shop.v1.Extra/Watch": "requires request header modification, which proxyless gRPC does not support",
			"/moved.v1.Cart/Say":   "requires a redirect, which proxyless gRPC does not support",
			"/shop.v1.Cart/Watch":  "has routes, but no rule matches the call",
		} {
			if got := m.Agent.Run("explain", "call", "-o", "wide", "--from", "prod/web", "--authority", "cart.prod:80", path); !strings.Contains(got, want) {
				t.Errorf("explain call %s does not say %q:\n%s", path, want, got)
			}
		}

		clear(m.RouteObjects)
		m.Apply()
		p.waitRouted(t, map[string]string{"unary cart.prod:80 /shop.v1.Extra/Say": "cart-1-a", "watch cart.prod:80 /shop.v1.Cart/Watch": "cart-1-a"})
		testbed.WaitMoreCalls(t, answered)
		stop()
		CheckNothingRejected(m.Agent)
	})
}

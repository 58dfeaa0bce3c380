//go:build integration

package explain_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// The configuration routes the call to a pod, but the sidecar reports failures. Every explanation leads with them.
func TestExplainSaysHowCallsReallyEnded(t *testing.T) {
	t.Parallel()
	s, w := testbed.NewNode(t), testbed.NewManifest(t)
	cart, server := w.Serve("cart-1-a", []string{"shop.Cart"})
	w.Add(testbed.NewPod("web-1-a", testbed.NextAddr(), 1)).Spec.Containers[0].Ports = nil
	a := s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
	envoy := s.StartSidecar(t, "delta", "prod/web-1-a")
	if _, err := testbed.Call(t, envoy.Conn, "shop.Cart"); err != nil {
		t.Fatal(err)
	}
	server.GracefulStop()
	const failed = `\d+ calls? %s in the last minute, (all|\d+) failed: .*UNAVAILABLE, connection failed.*; reported by the sidecars `
	toPod := `calls? to this pod failed in the last minute: .*UNAVAILABLE, connection failed: connection refused.*; reported by the sidecar of prod/web-1-a\n`
	cases := []struct {
		command string
		says    []string
	}{
		{"explain call -o wide --from prod/web-1-a /shop.Cart/Say", []string{
			fmt.Sprintf(failed, "to shop.Cart/Say") + `of Deployment/web on node "n1"\n`,
			`last failed .*UNAVAILABLE, connection failed: connection refused.*, at ` + server.Addr() + `, pod prod/cart-1-a; reported by the sidecar of prod/web-1-a\n`,
			server.Addr() + ": " + toPod,
			`do +check the service: nothing is listening on ` + server.Addr(),
		}},
		{"explain pod -o wide prod/" + cart.Name, []string{` \d+ ` + toPod}},
		{"explain workload -o wide prod/cart", []string{fmt.Sprintf(failed, "to this workload") + `on node "n1"\n`}},
		{"explain service -o wide shop.Cart", []string{fmt.Sprintf(failed, "to this service") + `on node "n1"\n`}},
	}
	rig.Eventually(t, testbed.Timeout, func() error {
		if _, err := testbed.Call(t, envoy.Conn, "shop.Cart"); status.Code(err) != codes.Unavailable {
			return fmt.Errorf("a server that has stopped answers %v", err)
		}
		for _, c := range cases {
			out := a.Run(strings.Fields(c.command)...)
			for _, want := range append(c.says, `^FAILING: [^\n]* in the last minute failed with UNAVAILABLE\. Configuration: `) {
				if !regexp.MustCompile(want).MatchString(out) {
					return fmt.Errorf("fingerpost %s does not say %q:\n%s", c.command, want, out)
				}
			}
		}
		return nil
	})
}

// A method can be called through several Services. The metrics cover only the Service in the request.
func TestExplainTellsCallsOfOneServiceFromThoseOfAnother(t *testing.T) {
	t.Parallel()
	s, w := testbed.NewNode(t), testbed.NewManifest(t)
	cart, _ := w.Serve("cart-1-a", []string{"shop.Cart"})
	old, server := w.Serve("old-1-a", []string{"shop.Cart"})
	w.Objects = append(testbed.NewService("cart", 1, "grpc", cart), testbed.NewService("old", 2, "grpc", old)...)
	w.Add(testbed.NewPod("web-1-a", testbed.NextAddr(), 1)).Spec.Containers[0].Ports = nil
	a := s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
	s.StartSidecar(t, "delta", "prod/web-1-a")
	server.GracefulStop()
	rig.Eventually(t, testbed.Timeout, func() error {
		for service, want := range map[string]struct {
			code codes.Code
			says string
		}{
			"cart": {codes.OK, `reported +\d+ calls? to shop.Cart/Say in the last minute, none failed; reported by`},
			"old":  {codes.Unavailable, `reported +\d+ calls? to shop.Cart/Say in the last minute, all failed: `},
		} {
			authority := service + ".prod:80"
			if _, err := testbed.Call(t, s.DialSidecar(t, nil, authority), "shop.Cart"); status.Code(err) != want.code {
				return fmt.Errorf("%s answers %v", authority, err)
			}
			if out := a.Run("explain", "call", "-o", "wide", "--from", "prod/web-1-a", "--authority", authority, "/shop.Cart/Say"); !regexp.MustCompile(want.says).MatchString(out) {
				return fmt.Errorf("explain call of %s does not say %q:\n%s", authority, want.says, out)
			}
		}
		// Without --authority, the most recent failed call is explained.
		out := a.Run("explain", "call", "-o", "wide", "--from", "prod/web-1-a", "/shop.Cart/Say")
		const dialed = `(?s)^FAILING: [^\n]* Configuration: prod/web-1-a calling /shop.Cart/Say: .* of Service prod/old.*` +
			`authority +old.prod:80, which the application last dialed for these calls according to its sidecar; it also dials cart:80 \(select one with --authority\)\n`
		if !regexp.MustCompile(dialed).MatchString(out) {
			return fmt.Errorf("explain call without an authority does not say %q:\n%s", dialed, out)
		}
		if out := a.Run("explain", "call", "-o", "wide", "--from", "prod/web-1-a", "--authority", "127.0.0.1", "/shop.Cart/Say"); strings.Contains(out, "old.prod:80, which") {
			return fmt.Errorf("explain call does not take the authority 127.0.0.1 as it is typed:\n%s", out)
		}
		return nil
	})
}

// A pod's server is replaced, for example by a configuration reload, without any change in Kubernetes.
func TestUnimplementedMakesTheAgentAskThePodAgain(t *testing.T) {
	t.Parallel()
	s, w := testbed.NewNode(t), testbed.NewManifest(t)
	_, server := w.Serve("cart-1-a", []string{"shop.Cart", "shop.Offers"})
	w.Add(testbed.NewPod("web-1-a", testbed.NextAddr(), 1)).Spec.Containers[0].Ports = nil
	a := s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
	envoy := s.StartSidecar(t, "delta", "prod/web-1-a")
	if _, err := testbed.Call(t, envoy.Conn, "shop.Offers"); err != nil {
		t.Fatal(err)
	}
	server.Stop()
	replaced, err := demo.StartSample("cart-1-a", server.Addr(), []string{"shop.Cart"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(replaced.Stop)
	testbed.WaitAnsweredBy(t, envoy.Conn, "shop.Cart", "cart-1-a")
	if _, err := testbed.Call(t, envoy.Conn, "shop.Offers"); status.Code(err) != codes.Unimplemented {
		t.Fatalf("a server without the service answers %v", err)
	}
	a.WaitProvider("shop.Offers", "nobody")
	if provider := a.Provider("shop.Cart"); provider != "cart-1-a, 0 conflicting" {
		t.Errorf("shop.Cart, which the pod still has, is provided by %s", provider)
	}
}

//go:build integration

package commands_test

import (
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestCommandsShowTheCallsOfASidecar(t *testing.T) {
	t.Parallel()
	s, w := testbed.NewNode(t), testbed.NewManifest(t)
	_, server := w.Serve("cart-1-a", []string{"shop.v1.Cart"})
	w.Add(testbed.NewPod("web-1-a", testbed.NextAddr(), 1)).Spec.Containers[0].Ports = nil
	s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
	envoy := s.StartSidecar(t, "delta", "prod/web-1-a")

	tap := exec.Command(testbed.Program, "tap", "prod/cart", "--admin-socket", s.AdminSocket)
	var out, errs testbed.Output
	tap.Stdout, tap.Stderr, tap.SysProcAttr = &out, &errs, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := tap.Start(); err != nil {
		t.Fatal(err)
	}
	// Calls appear once the sidecar has received the tap configuration.
	rig.Eventually(t, testbed.Timeout, func() error {
		if _, err := testbed.Call(t, envoy.Conn, "shop.v1.Cart"); err != nil {
			return err
		}
		return checkLine(out.String(), "prod/web-1-a → prod/cart-1-a shop.v1.Cart/Say OK ")
	})
	server.Stop()
	rig.Eventually(t, testbed.Timeout, func() error { // the first call may still find an open connection
		if _, err := testbed.Call(t, envoy.Conn, "shop.v1.Cart"); status.Code(err) != codes.Unavailable {
			return fmt.Errorf("a server that has stopped answers %w", err)
		}
		return checkLine(out.String(), " UNAVAILABLE ", "connection refused")
	})
	if err := tap.Process.Signal(syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	err := tap.Wait()
	// Before the first report no caller of cart is known, and cart itself has no sidecar.
	notes := errs.String()
	if err != nil || notes != "" && !strings.HasPrefix(notes, "fingerpost: prod/Deployment/cart has no connected sidecar") {
		t.Errorf("tap ends with %v, %q", err, errs.String())
	}
	t.Logf("tap:\n%s", out.String())

	for _, c := range []struct {
		args string
		says []string
	}{
		{"top", []string{"prod Deployment/cart ", " UNAVAILABLE (", "connection failed"}},
		{"top cart --by method", []string{"prod shop.v1.Cart/Say "}},
		{"calls -n prod web", []string{"Deployment/web Deployment/cart shop.v1.Cart/Say ", " UNAVAILABLE (", "connection failed"}},
		{"calls -o dot", []string{`"prod/Deployment/web" -> "prod/Deployment/cart"`}},
		{"tap --failed --since 5m --watch=false", []string{"prod/web-1-a → prod/cart-1-a shop.v1.Cart/Say UNAVAILABLE "}},
	} {
		var text string
		rig.Eventually(t, testbed.Timeout, func() error {
			text, _, _ = testbed.RunCommand(t, append(strings.Fields(c.args), "--admin-socket", s.AdminSocket)...)
			return checkLine(text, c.says...)
		})
		t.Logf("fingerpost %s\n%s", c.args, text)
	}
}

func TestTopShowsTheWorkloadOfCallsThatARouteFails(t *testing.T) {
	t.Parallel()
	m := testbed.NewRouteNode(t)
	cart, _ := m.Serve("cart-1-a", []string{"shop.Cart"})
	m.AddService("cart", cart)
	m.AddService("rest", m.StartHTTPServer("rest-1-a", testbed.EchoHandler("rest")))
	m.SetRoute("GRPCRoute", "prod", "cart", "cart", `
  - matches: [{method: {service: shop.Cart}}]
`)
	m.SetRoute("HTTPRoute", "prod", "rest", "rest", `
  - matches: [{path: {value: /split}}]
    backendRefs: [{name: rest, port: 80, weight: 1}, {name: missing, port: 80, weight: 999}]
`)
	m.Add(testbed.NewPod("web-1-a", testbed.NextAddr(), 1)).Spec.Containers[0].Ports = nil
	m.Apply()
	m.StartSidecar(t, "delta", "prod/web-1-a")
	m.WaitCallFails("cart.prod", "shop.Cart", codes.Unavailable, "no backend that can be called")
	m.WaitCallFails("cart.prod", "shop.Unmatched", codes.Unimplemented, "")
	rig.Eventually(t, testbed.Timeout, func() error {
		if code, _, err := m.Request(testbed.HTTPRequest{Host: "rest.prod", Path: "/split"}); code != 500 {
			return fmt.Errorf("got %d, %v, want 500", code, err)
		}
		return nil
	})
	rig.Eventually(t, testbed.Timeout, func() error {
		if _, body, err := m.Agent.Get("/calls"); !strings.Contains(body, "HTTP 500") { // cheaper to poll than top
			return fmt.Errorf("the last request is not counted: %s, %v", body, err)
		}
		out := m.Agent.Run("top", "-o", "wide")
		return errors.Join(checkLine(out, "Deployment/cart", "UNAVAILABLE", "UNIMPLEMENTED"), checkLine(out, "Deployment/rest", "HTTP 500"))
	})
}

// checkLine returns an error unless one line contains all the strings, after collapsing whitespace.
func checkLine(text string, wants ...string) error {
	for line := range strings.Lines(text) {
		line = strings.Join(strings.Fields(line), " ") + " "
		found := 0
		for _, want := range wants {
			if strings.Contains(line, want) {
				found++
			}
		}
		if found == len(wants) {
			return nil
		}
	}
	return fmt.Errorf("no line has %q:\n%s", wants, text)
}

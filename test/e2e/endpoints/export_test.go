//go:build integration

package endpoints_test

import (
	"fmt"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
)

func TestExportedServiceIsCalledFromOtherNamespaces(t *testing.T) {
	t.Parallel()
	testbed.ForEachProtocol(t, func(t *testing.T, api string) {
		w, s := testbed.NewManifest(t), testbed.NewNode(t)
		web, _ := w.Serve("web-1-a", []string{"shop.Web"})
		web.Annotations = map[string]string{"fingerpost.dev/export-to": "front"}
		w.Serve("cart-1-a", []string{"shop.Cart"})
		a := s.StartAgent(t, "--source", w.Write().Source(), "--export-from", "prod,copy").WaitReady()
		e := s.StartSidecar(t, api, "front/caller")
		testbed.WaitAnsweredBy(t, e.Conn, "shop.Web", "web-1-a")
		testbed.WaitAnsweredBy(t, s.DialProxyless(t, "front/caller", "shop.Web"), "shop.Web", "web-1-a")
		if _, err := testbed.Call(t, e.Conn, "shop.Cart"); err == nil {
			t.Error("a service that is not exported is reached")
		}
		if out := a.Run("explain", "service", "-o", "wide", "shop.Web"); !strings.Contains(out, "exported to front") {
			t.Errorf("explain service:\n%s", out)
		}
		// Two exports of one name fail instead of competing.
		copied, _ := w.Serve("copy-1-a", []string{"shop.Web"})
		copied.Namespace, copied.Annotations = "copy", web.Annotations
		w.Write()
		rig.Eventually(t, testbed.Timeout, func() error {
			who, err := testbed.Call(t, e.Conn, "shop.Web")
			if who == "copy-1-a" {
				t.Fatal("the second export received a call")
			}
			if err == nil {
				return fmt.Errorf("%s still answers", who)
			}
			return nil
		})
		out := a.Run("explain", "call", "--from", "front/caller", "/shop.Web/Say")
		if !strings.Contains(strings.Join(strings.Fields(out), " "), "several namespaces export it to front") {
			t.Errorf("explain call:\n%s", out)
		}
		// A service in the caller's own namespace takes precedence over an exported one.
		own, _ := w.Serve("own-1-a", []string{"shop.Web"})
		own.Namespace = "front"
		w.Write()
		testbed.WaitAnsweredBy(t, e.Conn, "shop.Web", "own-1-a")
	})
}

func TestExportDefaultAll(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	w.Serve("web-1-a", []string{"shop.Web"})
	kept, _ := w.Serve("cart-1-a", []string{"shop.Cart"})
	kept.Annotations = map[string]string{"fingerpost.dev/export-to": ""}
	a := s.StartAgent(t, "--source", w.Write().Source(), "--export-default", "all").WaitReady()
	c := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true, Node: &corev3.Node{Id: "front/caller"}})
	c.MustSubscribe(xds.Cluster)
	c.WaitResources(xds.Cluster, "front/shop.Web")
	if got := a.Status().Parts["export"]; got != "all" {
		t.Errorf("status says %q", got)
	}
}

// Calls may carry tokens, so only the listed namespaces can export services.
func TestOnlyListedNamespacesExport(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	platform, _ := w.Serve("auth-1-a", []string{"shop.Auth"})
	platform.Namespace = "platform"
	tenant, _ := w.Serve("pay-1-a", []string{"shop.Charge"})
	tenant.Namespace = "tenant"
	for _, p := range w.Pods {
		p.Annotations = map[string]string{"fingerpost.dev/export-to": "*"}
	}
	for from, served := range map[string][]string{"*": {"front/shop.Auth", "front/shop.Charge"}, "platform, other": {"front/shop.Auth"}, "": nil} {
		args := []string{"--source", w.Write().Source()}
		if from != "" {
			args = append(args, "--export-from", from)
		}
		a := s.StartAgent(t, args...).WaitReady()
		c := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true, Node: &corev3.Node{Id: "front/caller"}})
		c.MustSubscribe(xds.Cluster)
		c.WaitResources(xds.Cluster, served...)
		if from == "platform, other" {
			for _, args := range [][]string{{"call", "--from", "front/caller", "/shop.Charge/Do"}, {"service", "shop.Charge"}, {"workload", "tenant/pay"}} {
				want := "--export-from does not list tenant"
				if args[0] != "call" {
					want = "namespace tenant is not listed in the agents' --export-from"
				}
				if out := a.Run(append([]string{"explain", args[0], "-o", "wide"}, args[1:]...)...); !strings.Contains(out, want) {
					t.Errorf("explain %s:\n%s", args[0], out)
				}
			}
			if got := a.Status().Parts["export"]; got != "none; from namespaces: platform, other" {
				t.Errorf("status says %q", got)
			}
		}
		a.Stop()
	}
}

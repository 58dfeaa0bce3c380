//go:build integration

package sidecars_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// Envoy lists its extensions in the xDS node. An Envoy without on-demand support receives all clusters. "fingerpost
// proxies" lists each missing extension and its effect.
func TestProxiesNamesMissingEnvoyExtensions(t *testing.T) {
	w := testbed.NewShop(t)
	s := testbed.NewNode(t)
	a := s.StartAgent(t, "--source", w.Source()).WaitReady()
	e := s.StartSidecar(t, "delta", "prod/web")
	a.WaitAccepted("prod/web", "cds", "lds", "rds")
	for _, p := range a.Proxies() {
		if len(p.Warnings) > 0 || p.Clusters != "on-demand" {
			t.Errorf("a released Envoy has clusters %s, warnings %q", p.Clusters, p.Warnings)
		}
	}
	if out := a.Run("status", "-o", "wide"); strings.Contains(out, "limited") {
		t.Errorf("status: %s", out)
	}
	e.CheckInSync()

	c := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true, Node: &corev3.Node{
		Id: "prod/slim", UserAgentName: "envoy",
		Metadata:   &structpb.Struct{Fields: map[string]*structpb.Value{resources.MetaClusters: structpb.NewStringValue("on-demand")}},
		Extensions: []*corev3.Extension{{Category: "envoy.filters.http", Name: "envoy.filters.http.router"}},
	}})
	c.MustSubscribe(xds.Cluster)
	c.WaitUntil(func() error {
		if names := c.ResourceNames(xds.Cluster); !slices.Contains(names, "prod/shop.v1.Cart") {
			return fmt.Errorf("the client has %v", names)
		}
		return nil
	})
	out := a.Run("proxies")
	for _, want := range []string{
		"Envoy was built without envoy.router.cluster_specifier_plugin.lua (routes)", "it will reject those resources and calls will fail",
		"built without envoy.filters.http.on_demand, which on-demand clusters require; sending all clusters instead",
	} {
		if !strings.Contains(out, want) {
			t.Errorf("proxies does not say %q:\n%s", want, out)
		}
	}
	if out := a.Run("status", "-o", "wide"); !strings.Contains(out, "1; see fingerpost proxies") {
		t.Errorf("status: %s", out)
	}
	if out := a.Run("explain", "call", "-o", "wide", "--from", "prod/slim", "/shop.v1.Cart/Say"); !strings.Contains(out, "sending all clusters instead") {
		t.Errorf("explain call: %s", out)
	}
}

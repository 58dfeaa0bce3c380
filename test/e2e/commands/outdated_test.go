//go:build integration

package commands_test

import (
	"slices"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
	"github.com/fingerpost/fingerpost/xds/resources"
)

func TestProxiesMarksOutdatedSidecars(t *testing.T) {
	t.Parallel()
	s, w := testbed.NewNode(t), testbed.NewManifest(t)
	w.Serve("web-1-a", []string{"shop.Web"})
	a := s.StartAgent(t, "--source", w.Write().Source(), "--sidecar-image", "registry.example:5000/envoy:distroless-v1.40.2").WaitReady()
	for _, c := range []struct {
		name         string
		minor, patch uint32
		version      string
		want         []string
		restart      string
	}{
		{"current", 40, 2, "6", nil, ""},
		{"newer", 41, 0, "6", nil, ""},
		{"old Envoy", 40, 1, "6", []string{"Envoy 1.40.1, new pods get 1.40.2"}, "kubectl -n prod rollout restart deployment/web"},
		{"all old", 39, 9, "5", []string{"Envoy 1.39.9, new pods get 1.40.2", "bootstrap version 5, new pods get 6"}, "kubectl -n prod rollout restart deployment/web"},
	} {
		client := testbed.ConnectADS(t, s.ADSSocket, client.Options{Node: &corev3.Node{
			Id: "prod/web-1-a", UserAgentName: "envoy",
			UserAgentVersionType: &corev3.Node_UserAgentBuildVersion{UserAgentBuildVersion: &corev3.BuildVersion{
				Version: &typev3.SemanticVersion{MajorNumber: 1, MinorNumber: c.minor, Patch: c.patch},
			}},
			Metadata: &structpb.Struct{Fields: map[string]*structpb.Value{resources.MetaBootstrapVersion: structpb.NewStringValue(c.version)}},
		}})
		client.MustSubscribe(xds.Cluster)
		client.WaitCluster("prod/shop.Web")
		rows := testbed.Query[[]agent.ProxyView](t, a, "proxies")
		if len(rows) != 1 || !slices.Equal(rows[0].Outdated, c.want) || rows[0].Restart != c.restart {
			t.Errorf("%s: %+v", c.name, rows)
		}
		client.Stop()
	}
}

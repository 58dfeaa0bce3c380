//go:build linux

package explain

import (
	"log/slog"
	"slices"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

func TestOldSidecarsAreOutdatedOrUnsupported(t *testing.T) {
	const restart = "kubectl -n shop rollout restart statefulset/web"
	e := &Explainer{Store: kube.NewStore(nodecache.New(nodecache.Options{}), slog.New(slog.DiscardHandler))}
	e.Store.Upsert(kube.Convert(podtest.New("shop", "web-0", podtest.OwnedBy("StatefulSet", "web", "u"))))
	for _, c := range []struct {
		userAgent, version string
		kept               []string
		outdated           string
		unsupported        string // the problem's detail
	}{
		{userAgent: "envoy", version: "6"},
		{userAgent: "envoy", version: "7"},
		{userAgent: "gRPC Go"},
		{
			userAgent: "envoy", version: "6", kept: []string{"capture", "egress"},
			outdated: "keeps its listeners until it restarts: capture, egress",
		},
		{userAgent: "envoy", version: "5", outdated: "bootstrap version 5, new pods get 6"},
		{
			userAgent: "envoy", version: "4",
			outdated:    "bootstrap version 4, new pods get 6",
			unsupported: "the sidecar has bootstrap version 4, but the oldest supported version is 5",
		},
		{
			userAgent:   "envoy",
			outdated:    "a bootstrap without a version, new pods get 6",
			unsupported: "the sidecar has a bootstrap without a version, but the oldest supported version is 5",
		},
	} {
		metadata := map[string]*structpb.Value{resources.MetaBootstrapVersion: structpb.NewStringValue(c.version)}
		node := &corev3.Node{Id: "shop/web-0", UserAgentName: c.userAgent, Metadata: &structpb.Struct{Fields: metadata}}
		row := Proxy{Client: ads.Client{ID: node.Id, Node: node, KeptListeners: c.kept}}
		row.Outdated, row.Restart = e.describeOutdated(&row.Client)
		if strings.Join(row.Outdated, "; ") != c.outdated || (row.Restart == restart) != (c.outdated != "") {
			t.Errorf("%+v: outdated: %q, restart: %q", c, row.Outdated, row.Restart)
		}

		problems := e.ProblemsOf([]Proxy{row})
		if c.unsupported == "" {
			if len(problems) > 0 {
				t.Errorf("%+v: got the problems %+v", c, problems)
			}
			continue
		}
		isReported := slices.ContainsFunc(problems, func(p diagnosis.Problem) bool {
			return p.Code == "sidecar-unsupported" && p.Severity == diagnosis.Failure && p.HasPod("shop/web-0") &&
				p.Detail == c.unsupported && strings.Contains(p.Advice(), "run "+restart+";")
		})
		if !isReported {
			t.Errorf("%+v: got the problems %+v", c, problems)
		}
	}
}

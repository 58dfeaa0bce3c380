package resources_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// clientKind describes a client in golden files. It is "proxyless", or the traits of a sidecar, such as
// redirect+strict. Unless a trait says otherwise, the sidecar is an Envoy 1.40 that preloads all clusters.
type clientKind string

// parse returns the client, and its mTLS mode if it has one.
func (k clientKind) parse(t testing.TB, namespace string) (client resources.Client, mode resources.TLSCaller) {
	t.Helper()
	meta := map[string]string{
		resources.MetaClusters:  "all",
		resources.MetaCallStats: "1.40",
		resources.MetaStats:     "calls",
	}
	minor := uint32(40)
	for trait := range strings.SplitSeq(string(k), "+") {
		switch trait {
		case "all", "proxyless":
		case "on-demand", "limited":
			meta[resources.MetaClusters] = "on-demand"
		case "redirect":
			meta[resources.MetaClusters], meta[resources.MetaRedirect] = "on-demand", "true"
		case "permissive", "uncertified", "strict":
			meta[resources.MetaClusters], meta[resources.MetaTLS], mode = "on-demand", "uid", resources.TLSCaller(trait)
		case "ipv6":
			meta[resources.MetaIPv6] = "true"
		case "all-stats":
			delete(meta, resources.MetaStats)
		default:
			if _, err := fmt.Sscanf(trait, "envoy-1.%d", &minor); err != nil {
				t.Fatalf("client %s has the unknown trait %q", k, trait)
			}
		}
	}
	node := envoyNode(minor)
	for key, value := range meta {
		node.Metadata.Fields[key] = structpb.NewStringValue(value)
	}
	if k == "proxyless" {
		node = &corev3.Node{UserAgentName: "gRPC Go"}
	}
	node.Id = namespace + "/web-1"
	client, err := resources.ParseClient(node)
	if err != nil {
		t.Fatal(err)
	}
	return client, mode
}

// privateResources returns the resources that only one mTLS sidecar receives.
func privateResources(t testing.TB, client resources.Client, own resources.SidecarTLS) []*xds.Resource {
	t.Helper()
	own.FewStats = client.FewStats
	own.CounterLog = client.CounterLog
	all, err := own.Resources("sidecar")
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// publishListeners publishes the outbound listeners of all sidecars.
func (w *world) publishListeners() {
	w.t.Helper()
	redirected, err := w.c.RedirectListeners(0x5d9)
	if err != nil {
		w.t.Fatal(err)
	}
	w.publish(xds.Update{Set: append(w.c.Initial().Set, redirected...)})
}

// visibleTo returns the published resources that a client with the given scopes can receive, sorted.
func (w *world) visibleTo(client resources.Client, scopes []xds.Scope) []*xds.Resource {
	w.t.Helper()
	var all []*xds.Resource
	for id, r := range w.published {
		i := slices.Index(scopes, id.Scope)
		shadows := func(s xds.Scope) bool { return w.published[xds.ID{Type: id.Type, Name: id.Name, Scope: s}] != nil }
		if i < 0 || slices.ContainsFunc(scopes[:i], shadows) {
			continue
		}
		if id.Type == xds.Listener && w.c.NamesSpans(&client) {
			var err error
			if r, err = client.NameSpans(r, "web"); err != nil {
				w.t.Fatal(err)
			}
		}
		all = append(all, r)
	}
	slices.SortFunc(all, compareResources)
	return all
}

func compareResources(a, b *xds.Resource) int {
	return cmp.Or(cmp.Compare(a.Type, b.Type), cmp.Compare(a.Name, b.Name))
}

package resources_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"unique"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	transcoderv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/grpc_json_transcoder/v3"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/routes/routetable"
	"github.com/fingerpost/fingerpost/xds/routes/transcode"
)

// withHTTPRules returns a port whose descriptors have HTTP rules, as far as the compiler reads
// them.
func withHTTPRules(hash string, services ...string) nodecache.PortInfo {
	rule := protowire.AppendTag(nil, 72295728, protowire.BytesType)
	p := nodecache.PortInfo{Port: 1000, State: nodecache.PortServes, Hash: hash, Files: []unique.Handle[string]{unique.Make(hash + string(rule))}}
	for _, s := range services {
		p.Services = append(p.Services, nodecache.Service{Name: s})
	}
	return p
}

// linkDescriptors links all unlinked descriptors, and returns their hashes.
func (m *mesh) linkDescriptors(link func(p *nodecache.PortInfo) (*transcode.Set, error)) []string {
	var hashes []string
	for _, p := range m.c.UnlinkedDescriptors() {
		set, err := link(p)
		m.publish(m.c.ApplyDescriptors(m.dir, p, set, err))
		hashes = append(hashes, p.Hash)
	}
	slices.Sort(hashes)
	return hashes
}

func good(p *nodecache.PortInfo) (*transcode.Set, error) {
	return &transcode.Set{Descriptors: []byte(p.Hash), Services: []string{p.Services[0].Name}}, nil
}

// transcodedBy returns the descriptors of each of the namespace's routes, in order; a route for
// transcoded calls is in brackets.
func (m *mesh) transcodedBy(ns string) string {
	m.t.Helper()
	var out []string
	for _, h := range m.hosts(ns) {
		for _, r := range h.GetRoutes() {
			switch any := r.GetTypedPerFilterConfig()["envoy.filters.http.grpc_json_transcoder"]; {
			case any != nil:
				var c transcoderv3.GrpcJsonTranscoder
				if err := any.UnmarshalTo(&c); err != nil {
					m.t.Fatal(err)
				}
				out = append(out, string(c.GetProtoDescriptorBin()))
			case slices.ContainsFunc(r.GetMatch().GetHeaders(), func(h *routev3.HeaderMatcher) bool { return h.GetName() == "x-envoy-original-path" }):
				out = append(out, "["+r.GetMatch().GetPrefix()+" "+r.GetRoute().GetCluster()+"]")
			default:
				out = append(out, "-")
			}
		}
	}
	return strings.Join(out, " ")
}

func TestHTTPRouteToServicesWithHTTPRulesTranscodes(t *testing.T) {
	m := newMesh(t, "prod", "shop")
	m.service("prod", "web", api, "a")
	m.service("prod", "canary", api, "b")
	redirect := to(canary, 80)
	redirect.Filters = []nodecache.RouteFilter{{Type: nodecache.FilterRedirect, Hostname: "x"}}
	r := httpRoute("prod", "r", web, to(web, 80), to(canary, 80), redirect)
	r.Rules[1].Matches[0].Path = "/c"
	m.route(r)
	key := m.pod("a", "10.0.0.1", nodecache.Serving)
	m.compile()
	m.expect("before anything is known", m.transcodedBy("shop"), "- - -")
	m.collect(key, withHTTPRules("A", "lib.Books"))
	u := m.compile()
	if len(u.Set) != 0 {
		t.Errorf("knowledge that is not linked yet changes %v", u.Set)
	}
	m.expect("waiting", strings.Join(m.linkDescriptors(good), " "), "A")
	if c, _ := m.c.Choose("shop", "web.prod", routetable.Call{Path: "/v1"}, false); !slices.Equal(c.Transcodes, []string{"lib.Books"}) {
		t.Errorf("choice %+v", c)
	}
	m.expect("routes", m.transcodedBy("shop"), "[/lib.Books/ backend/prod/web/80/lib.Books] - A -")
	m.expect("backends", m.backends("shop"), "prod/canary/80 [] prod/web/80 [10.0.0.1:1000 HEALTHY] prod/web/80/lib.Books [10.0.0.1:1000 HEALTHY]")

	// Another workload has descriptors that would conflict.
	m.collect(m.pod("b", "10.0.0.2", nodecache.Serving), withHTTPRules("B", "lib.Films"))
	m.compile()
	m.expect("waiting", strings.Join(m.linkDescriptors(good), " "), "B")
	m.expect("routes", m.transcodedBy("prod"),
		"[/lib.Films/ backend/prod/canary/80/lib.Films] [/lib.Films/ backend/prod/canary/80/lib.Films] [/lib.Films/ backend/prod/canary/80/lib.Films] "+
			"[/lib.Books/ backend/prod/web/80/lib.Books] B A -")

	// The descriptors of other workloads change nothing here.
	m.service("prod", "third", api, "c")
	m.collect(m.pod("c", "10.0.0.3", nodecache.Serving), withHTTPRules("C", "lib.Songs"))
	if u := m.compile(); !u.Empty() || len(m.c.UnlinkedDescriptors()) != 0 {
		t.Errorf("a program behind no route changes %v", u)
	}

	m.dir.RemoveRoute("prod/r")
	m.compile()
	m.expect("backends", m.backends("shop"), "")
	m.route(httpRoute("prod", "r", web, to(web, 80)))
	m.compile()
	m.expect("linked again, since nobody needed it", strings.Join(m.linkDescriptors(good), " "), "A")
}

func TestDescriptorsThatDoNotLinkChangeNothing(t *testing.T) {
	m := newMesh(t, "prod")
	m.service("prod", "web", api, "a")
	m.route(httpRoute("prod", "r", web, to(web, 80)))
	key := m.pod("a", "10.0.0.1", nodecache.Serving)
	m.collect(key, withHTTPRules("A", "lib.Books"))
	m.compile()
	before := m.published[xds.ID{Type: xds.Route, Name: "egress", Scope: xds.TableScope("prod", "all")}]
	m.linkDescriptors(func(*nodecache.PortInfo) (*transcode.Set, error) { return nil, errors.New("a missing import") })
	m.pod("a", "10.0.0.9", nodecache.Serving)
	m.compile()
	m.expect("backends", m.backends("prod"), "prod/web/80 [10.0.0.9:1000 HEALTHY]")
	if m.published[before.ID] != before || len(m.c.UnlinkedDescriptors()) != 0 {
		t.Error("a program that does not link has changed the routes, or is tried again")
	}
	c, _ := m.c.Choose("prod", "web", routetable.Call{Path: "/v1"}, false)
	m.expect("why", c.NotTranscoded, "prod/web: a missing import")
}

func TestDescriptorsThatAreNotKeptTranscodeNothingAndSayWhy(t *testing.T) {
	m := newMesh(t, "prod")
	m.service("prod", "web", api, "a")
	m.route(httpRoute("prod", "r", web, to(web, 80)))
	info := withHTTPRules("A", "lib.Books")
	info.Files, info.Omitted = nil, nodecache.OmittedByNamespace
	m.collect(m.pod("a", "10.0.0.1", nodecache.Serving), info)
	m.compile()
	if len(m.c.UnlinkedDescriptors()) != 0 {
		t.Error("there is something to link")
	}
	c, _ := m.c.Choose("prod", "web", routetable.Call{Path: "/v1"}, false)
	m.expect("why", c.NotTranscoded, "prod/web: descriptors are not cached: they exceed the per-namespace limit")

	// The same port again, after there is room for its descriptors.
	m.collect(m.pod("a", "10.0.0.1", nodecache.Serving), withHTTPRules("A", "lib.Books"))
	m.compile()
	m.expect("waiting", strings.Join(m.linkDescriptors(good), " "), "A")
	m.expect("routes", m.transcodedBy("prod"), "[/lib.Books/ backend/prod/web/80/lib.Books] A")
}

// The descriptors of the older owner count as long as it has a pod.
func TestOlderOwnersDescriptorsCountOverARollout(t *testing.T) {
	m := newMesh(t, "prod")
	m.service("prod", "web", api, "a")
	m.slices("prod", "web", api, "b")
	m.route(httpRoute("prod", "r", web, to(web, 80)))
	m.collect(m.pod("a", "10.0.0.1", nodecache.Serving), withHTTPRules("A", "lib.Books"))
	m.compile()
	m.linkDescriptors(good)
	m.collect(m.pod("b", "10.0.0.2", nodecache.Serving), withHTTPRules("B", "lib.Books"))
	m.compile()
	m.linkDescriptors(good)
	m.expect("with both", m.transcodedBy("prod"), "[/lib.Books/ backend/prod/web/80/lib.Books] A")
	m.dir.RemovePod("a")
	m.compile()
	m.linkDescriptors(good)
	m.expect("with the new one", m.transcodedBy("prod"), "[/lib.Books/ backend/prod/web/80/lib.Books] B")
}

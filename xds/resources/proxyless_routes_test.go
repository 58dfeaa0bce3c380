package resources_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
)

// apiRoutes returns a listener's routes for proxyless clients in prod, one per line.
func (m *mesh) apiRoutes(name string) string {
	m.t.Helper()
	r := m.published[xds.ID{Type: xds.Listener, Name: name, Scope: xds.ProxylessScope("prod")}]
	if r == nil {
		return "silence"
	}
	hcm := &hcmv3.HttpConnectionManager{}
	if err := decode(m.t, r, &listenerv3.Listener{}).GetApiListener().GetApiListener().UnmarshalTo(hcm); err != nil {
		m.t.Fatal(err)
	}
	var lines []string
	for _, r := range hcm.GetRouteConfig().GetVirtualHosts()[0].GetRoutes() {
		lines = append(lines, describeAPIRoute(r))
	}
	return strings.Join(lines, "\n")
}

func describeAPIRoute(r *routev3.Route) string {
	var text string
	switch p := r.GetMatch().GetPathSpecifier().(type) {
	case *routev3.RouteMatch_Path:
		text = "=" + p.Path
	case *routev3.RouteMatch_Prefix:
		text = p.Prefix
	case *routev3.RouteMatch_SafeRegex:
		text = "~" + p.SafeRegex.GetRegex()
	default:
		text = fmt.Sprintf("%T", p) // gRPC would reject the listener
	}
	for _, h := range r.GetMatch().GetHeaders() {
		switch v := h.GetHeaderMatchSpecifier().(type) {
		case *routev3.HeaderMatcher_ExactMatch: //nolint:staticcheck // the one that all gRPC clients know
			text += fmt.Sprintf(" %s=%s", h.GetName(), v.ExactMatch) //nolint:staticcheck // as above
		case *routev3.HeaderMatcher_SafeRegexMatch: //nolint:staticcheck // the one that all gRPC clients know
			text += fmt.Sprintf(" %s~%s", h.GetName(), v.SafeRegexMatch.GetRegex())
		default:
			text += fmt.Sprintf(" %s %T", h.GetName(), v)
		}
	}
	a := r.GetRoute()
	text += " ->"
	if a.GetCluster() != "" {
		text += " " + a.GetCluster()
	}
	for _, c := range a.GetWeightedClusters().GetClusters() {
		text += fmt.Sprintf(" %d*%s", c.GetWeight().GetValue(), c.GetName())
	}
	if d := a.GetMaxStreamDuration().GetMaxStreamDuration().AsDuration(); d > 0 {
		text += " in " + d.String()
	}
	return text
}

func TestGRPCRouteIsTranslatedForProxylessClients(t *testing.T) {
	m := newProxylessMesh(t)
	m.addProxylessNames("web:50051", "web")
	before := m.apiRoutes("web")
	m.service("prod", "canary", rpc)
	rule := func(weight uint32, matches ...nodecache.RouteMatch) nodecache.RouteRule {
		return nodecache.RouteRule{Matches: matches, Backends: []nodecache.RouteBackend{{Service: web, Port: 50051, Weight: 3}, {Service: canary, Port: 80, Weight: weight}}}
	}
	r := httpRoute("prod", "r", web,
		rule(1, nodecache.RouteMatch{Service: "pkg.A", Method: "Get"}, nodecache.RouteMatch{Service: "pkg.A"}),
		rule(0, nodecache.RouteMatch{Method: "Get"}, nodecache.RouteMatch{Service: "pkg.B|pkg.C", MethodType: nodecache.MatchRegex}),
		rule(0, nodecache.RouteMatch{Service: "pkg.D", Headers: []nodecache.ValueMatch{{Name: "X-One", Value: "1"}, {Name: "two", Value: "a|b", Type: nodecache.MatchRegex}}}),
	)
	r.Kind = nodecache.GRPCRoute
	m.route(r)
	m.compile()
	const want = `=/pkg.A/Get -> 3*backend/prod/web/50051/pkg.A 1*backend/prod/canary/80/pkg.A
/pkg.D/ x-one=1 two~(?:a|b) -> backend/prod/web/50051/pkg.D
/pkg.A/ -> 3*backend/prod/web/50051/pkg.A 1*backend/prod/canary/80/pkg.A
~(?:/(?:pkg.B|pkg.C)/[^/]+) -> backend/prod/web/50051
~(?:/[^/]+/Get) -> backend/prod/web/50051
/ -> nobody:no GRPCRoute of prod/web/50051 takes the call
=/ -> backend/prod/canary/80/pkg.D
=/ -> backend/prod/canary/80
=/ -> backend/prod/canary/80`
	m.expect("web", sortedLines(m.apiRoutes("web")), sortedLines(want))
	m.expect("web:50051", m.apiRoutes("web:50051"), m.apiRoutes("web"))
	m.dir.RemoveRoute("prod/r")
	m.compile()
	m.expect("without the route", m.apiRoutes("web"), before)
}

// sortedLines sorts all lines but the last: the order of rules is tested with the route table.
func sortedLines(text string) string {
	lines := strings.Split(text, "\n")
	slices.Sort(lines[:len(lines)-1])
	return strings.Join(lines, "\n")
}

// Rules that no gRPC call can match are omitted, and rules that gRPC does not support fail their calls.
func TestHTTPRouteIsTranslatedForProxylessClients(t *testing.T) {
	m := newProxylessMesh(t)
	m.addProxylessNames("web")
	prefix := func(path string) nodecache.RouteMatch {
		return nodecache.RouteMatch{Path: path, PathType: nodecache.MatchPrefix}
	}
	with := func(match nodecache.RouteMatch, filters ...nodecache.RouteFilter) nodecache.RouteRule {
		rule := to(web, 50051)
		rule.Matches, rule.Filters = []nodecache.RouteMatch{match}, filters
		return rule
	}
	get, post, query := prefix("/get"), prefix("/post"), prefix("/query")
	get.Verb, post.Verb, query.Query = "GET", "POST", []nodecache.ValueMatch{{Name: "a", Value: "b"}}
	r := httpRoute("prod", "r", web,
		with(prefix("/pkg.A/Get/")), with(prefix("/pkg.A/Get/too/long")), with(get), with(post), with(query),
		with(prefix("/redirected"), nodecache.RouteFilter{Type: nodecache.FilterRedirect, Hostname: "elsewhere"}),
		with(prefix("/rewritten"), nodecache.RouteFilter{Type: nodecache.FilterRewrite, PathOp: nodecache.PathPrefix, ReplacePath: "/"}),
		with(prefix("/headers"), nodecache.RouteFilter{Type: nodecache.FilterRequestHeaders, Set: []nodecache.Header{{Name: "a", Value: "b"}}}),
		with(prefix("/left-out"), nodecache.RouteFilter{Type: nodecache.FilterCORS, CORS: &nodecache.CORS{Origins: []string{"*"}}}),
		with(prefix("/")), with(nodecache.RouteMatch{Path: "/", PathType: nodecache.MatchPrefix, Verb: "PUT"}),
	)
	r.Rules[3].Timeout, r.Rules[3].BackendTimeout = 3*time.Second, 2*time.Second
	r.Rules[8].Mirrors, r.Rules[8].Session = r.Rules[8].Backends, &nodecache.RouteSession{}
	m.route(r)
	m.compile()
	const want = `=/pkg.A/Get -> backend/prod/web/50051
/rewritten/ -> nobody:HTTPRoute/prod/r/6/0
/redirected/ -> nobody:HTTPRoute/prod/r/5/0
/headers/ -> nobody:HTTPRoute/prod/r/7/0
/left-out/ -> backend/prod/web/50051
/post/ -> backend/prod/web/50051 in 2s
/ -> backend/prod/web/50051`
	m.expect("web", sortedLines(m.apiRoutes("web")), sortedLines(want))
}

func TestProxylessClientsFollowConsumerRoutesOfTheirNamespace(t *testing.T) {
	m := newProxylessMesh(t)
	far := nodecache.Name{Namespace: "shop", Name: "far"}
	m.service("shop", "far", rpc)
	m.addProxylessNames("far.shop")
	m.compile()
	m.expect("without routes", m.apiRoutes("far.shop"), "/ -> backend/shop/far/80")
	m.route(httpRoute("shop", "producer", far, to(canary, 80)))
	m.route(httpRoute("third", "consumer", far, to(web, 50051)))
	m.compile()
	m.expect("a producer route, and one of a third namespace", m.apiRoutes("far.shop"), "/ -> backend/prod/canary/80")
	m.route(httpRoute("prod", "consumer", far, to(web, 50051)))
	m.compile()
	m.expect("a consumer route", m.apiRoutes("far.shop"), "/ -> backend/prod/web/50051")

	// A nonexistent Service has a cluster without endpoints. A port that an existing Service lacks is an error.
	m.dir.RemoveRoute("prod/consumer")
	m.service("prod", "canary", api)
	m.compile()
	m.expect("a backend that came", m.apiRoutes("far.shop"), "/ -> backend/prod/canary/80")
	m.service("prod", "canary", nodecache.ServicePort{Name: "api", Port: 81})
	m.compile()
	m.expect("a backend without the port", m.apiRoutes("far.shop"), "/ -> nobody:HTTPRoute/shop/producer/0/0")
}

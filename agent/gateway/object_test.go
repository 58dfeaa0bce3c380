package gateway_test

import (
	"fmt"
	"log/slog"
	"reflect"
	"strings"
	"testing"
	"time"

	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/nodecache"
)

// decode decodes an object with a YAML spec, in namespace prod by default.
func decode(t *testing.T, kind, spec string, namespace ...string) *gateway.Object {
	t.Helper()
	text := fmt.Sprintf(`{apiVersion: x/v1, kind: %s, metadata: {namespace: %s, name: r, uid: u, resourceVersion: "7", generation: 3, creationTimestamp: "2026-05-01T12:00:00Z"}}`,
		kind, append(namespace, "prod")[0])
	data, err := yaml.YAMLToJSON([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	body, err := yaml.YAMLToJSON([]byte(spec))
	if err != nil {
		t.Fatal(err)
	}
	o, err := gateway.Decode(kind, []byte(strings.TrimSuffix(string(data), "}")+`,"spec":`+string(body)+"}"))
	if err != nil {
		t.Fatal(err)
	}
	return o
}

func TestDefaultsOfARouteAreFilledIn(t *testing.T) {
	o := decode(t, "HTTPRoute", `
parentRefs: [{name: web}, {group: "", kind: Service, name: web, namespace: other, port: 80, sectionName: api}]
hostnames: [Shop.Example.com]
rules:
- name: all
  backendRefs: [{name: web, port: 80}, {name: api, namespace: other, port: 81, weight: 0}]
- matches: [{path: {value: /v2/}}, {path: {type: Exact, value: /v2/}, method: GET}]
  timeouts: {request: 0s, backendRequest: 1h2m}
  retry: {codes: [500, 503], attempts: 2, backoff: 100ms}
`)
	want := &nodecache.Route{
		UID: "u", Generation: 3, Namespace: "prod", Name: "r", Created: time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC),
		Parents: []nodecache.RouteParent{
			{Group: "gateway.networking.k8s.io", Kind: "Gateway", Name: nodecache.Name{Namespace: "prod", Name: "web"}},
			{Kind: "Service", Name: nodecache.Name{Namespace: "other", Name: "web"}, Section: "api", Port: 80},
		},
		Hostnames: []string{"shop.example.com"},
		Rules: []nodecache.RouteRule{{
			Name: "all", Matches: []nodecache.RouteMatch{{Path: "/", PathType: nodecache.MatchPrefix}},
			Backends: []nodecache.RouteBackend{
				{Service: nodecache.Name{Namespace: "prod", Name: "web"}, Port: 80, Weight: 1},
				{Service: nodecache.Name{Namespace: "other", Name: "api"}, Port: 81},
			},
			Timeout: -1, BackendTimeout: -1,
		}, {
			Matches: []nodecache.RouteMatch{
				{Path: "/v2", PathType: nodecache.MatchPrefix}, {Path: "/v2/", PathType: nodecache.MatchExact, Verb: "GET"},
			},
			BackendTimeout: 62 * time.Minute,
			Retry:          &nodecache.RouteRetry{Codes: []int{500, 503}, Attempts: 2, Backoff: 100 * time.Millisecond},
		}},
	}
	if o.Err != nil || o.Version != "7" || !reflect.DeepEqual(o.Route, want) {
		t.Errorf("%v, version %s, got\n%+v, want\n%+v", o.Err, o.Version, o.Route, want)
	}
}

func TestDefaultsOfAGRPCRouteAreFilledIn(t *testing.T) {
	o := decode(t, "GRPCRoute", `
parentRefs: [{group: "", kind: Service, name: web}]
rules:
- backendRefs: [{name: web, port: 80}]
- matches:
  - {method: {service: pkg.A}}
  - {method: {type: RegularExpression, method: "Get.*"}, headers: [{name: X-A, value: b}, {name: x-a, value: c}, {name: z, type: RegularExpression, value: "d+"}]}
`)
	if o.Route.Kind != nodecache.GRPCRoute || !o.Route.Parents[0].IsService() {
		t.Errorf("route %+v", o.Route)
	}
	want := [][]nodecache.RouteMatch{{{}}, {
		{Service: "pkg.A"},
		{Method: "Get.*", MethodType: nodecache.MatchRegex, Headers: []nodecache.ValueMatch{
			{Name: "x-a", Value: "b"}, {Name: "z", Value: "d+", Type: nodecache.MatchRegex},
		}},
	}}
	for i, rule := range o.Route.Rules {
		if !reflect.DeepEqual(rule.Matches, want[i]) || rule.Refused != "" {
			t.Errorf("rule %d: %+v, want %+v", i, rule, want[i])
		}
	}
}

func TestFiltersAreRead(t *testing.T) {
	o := decode(t, "HTTPRoute", `
rules:
- filters:
  - type: RequestHeaderModifier
    requestHeaderModifier: {set: [{name: A, value: "1"}, {name: a, value: "2"}], add: [{name: b, value: c}], remove: [D]}
  - {type: URLRewrite, urlRewrite: {hostname: h.example.com, path: {type: ReplacePrefixMatch, replacePrefixMatch: /x}}}
  backendRefs:
  - name: web
    port: 80
    filters: [{type: ResponseHeaderModifier, responseHeaderModifier: {remove: [e]}}]
- filters: [{type: RequestRedirect, requestRedirect: {scheme: HTTPS, hostname: h, port: 8443, statusCode: 301, path: {type: ReplaceFullPath, replaceFullPath: /y}}}]
- filters: [{type: RequestRedirect, requestRedirect: {}}]
`)
	rules := o.Route.Rules
	want := [][]nodecache.RouteFilter{{
		{Type: nodecache.FilterRequestHeaders, Set: []nodecache.Header{{Name: "a", Value: "1"}}, Add: []nodecache.Header{{Name: "b", Value: "c"}}, Remove: []string{"d"}},
		{Type: nodecache.FilterRewrite, Hostname: "h.example.com", PathOp: nodecache.PathPrefix, ReplacePath: "/x"},
	}, {
		{Type: nodecache.FilterRedirect, Scheme: "https", Hostname: "h", Port: 8443, Status: 301, PathOp: nodecache.PathFull, ReplacePath: "/y"},
	}, {{Type: nodecache.FilterRedirect}}}
	for i := range want {
		if !reflect.DeepEqual(rules[i].Filters, want[i]) || rules[i].Refused != "" {
			t.Errorf("rule %d: %+v, want %+v", i, rules[i], want[i])
		}
	}
	if got := rules[0].Backends[0].Filters; !reflect.DeepEqual(got, []nodecache.RouteFilter{{Type: nodecache.FilterResponseHeaders, Remove: []string{"e"}}}) {
		t.Errorf("filters of the backend: %+v", got)
	}
}

func TestMirrorsAreRead(t *testing.T) {
	for _, kind := range []string{"HTTPRoute", "GRPCRoute"} {
		o := decode(t, kind, `
rules:
- filters:
  - {type: RequestMirror, requestMirror: {backendRef: {name: a, port: 1}}}
  - {type: RequestHeaderModifier, requestHeaderModifier: {remove: [x]}}
  - {type: RequestMirror, requestMirror: {backendRef: {name: b, namespace: other, port: 2}, percent: 5}}
  - {type: RequestMirror, requestMirror: {backendRef: {name: c}, fraction: {numerator: 1, denominator: 3}}}
  - {type: RequestMirror, requestMirror: {backendRef: {name: d, port: 4}, fraction: {numerator: 0}}}
`)
		rule := o.Route.Rules[0]
		want := []nodecache.RouteBackend{
			{Service: nodecache.Name{Namespace: "prod", Name: "a"}, Port: 1, Weight: 1_000_000},
			{Service: nodecache.Name{Namespace: "other", Name: "b"}, Port: 2, Weight: 50_000},
			{Service: nodecache.Name{Namespace: "prod", Name: "c"}, Weight: 333_333, Refused: "BackendNotFound"},
			{Service: nodecache.Name{Namespace: "prod", Name: "d"}, Port: 4},
		}
		if !reflect.DeepEqual(rule.Mirrors, want) || len(rule.Filters) != 1 || rule.Refused != "" {
			t.Errorf("%s: %+v", kind, rule)
		}
	}
}

// An unsupported value refuses its rule or backend, unless the rule is safe without it. Other rules are unaffected.
func TestUnsupportedValuesAreRefusedOrIgnored(t *testing.T) {
	const unsupported, ignored, backend = "UnsupportedValue", "ignored", "refused backend"
	for _, c := range []struct{ kind, rule, refused, detail string }{
		{"HTTPRoute", `matches: [{path: {type: Glob, value: /a}}]`, unsupported, `path type "Glob"`},
		{"HTTPRoute", `matches: [{path: {type: RegularExpression, value: "/("}}]`, unsupported, "missing closing )"},
		{"HTTPRoute", `matches: [{path: {type: RegularExpression, value: "/a.*"}}]`, "", ""},
		{"HTTPRoute", `matches: [{path: {type: Exact, value: a}}]`, ignored, `path "a"`},
		{"HTTPRoute", `matches: [{path: {value: "/a?b"}}]`, ignored, `path "/a?b"`},
		{"HTTPRoute", `matches: [{path: {value: "///"}}]`, "", ""},
		{"HTTPRoute", `matches: [{method: BREW}]`, unsupported, `method "BREW"`},
		{"HTTPRoute", `matches: [{headers: [{type: Prefix, name: a, value: b}]}]`, unsupported, `match type "Prefix"`},
		{"HTTPRoute", `matches: [{headers: [{name: "a b", value: b}]}]`, ignored, `header "a b"`},
		{"HTTPRoute", `matches: [{headers: [{name: a, value: "b\n"}]}]`, ignored, `header a`},
		{"HTTPRoute", `matches: [{queryParams: [{type: Prefix, name: a, value: b}]}]`, unsupported, `match type "Prefix"`},
		{"HTTPRoute", `matches: [{queryParams: [{name: A, value: b}]}]`, "", ""},
		{"HTTPRoute", `filters: [{type: Telepathy}]`, unsupported, `filter "Telepathy"`},
		{"HTTPRoute", `filters: [{type: RequestMirror}]`, ignored, `is missing its configuration`},
		{"HTTPRoute", `filters: [{type: RequestMirror, requestMirror: {backendRef: {name: a, port: 1}, percent: 101}}]`, ignored, `fraction 101/100`},
		{"HTTPRoute", `filters: [{type: RequestMirror, requestMirror: {backendRef: {name: a, port: 1}, fraction: {numerator: 1, denominator: 0}}}]`, ignored, `fraction 1/0`},
		{"HTTPRoute", `filters: [{type: RequestMirror, requestMirror: {backendRef: {name: a, port: 1}, percent: 1, fraction: {numerator: 1}}}]`, ignored, `both`},
		{"HTTPRoute", `filters: [{type: RequestRedirect, requestRedirect: {}}, {type: RequestMirror, requestMirror: {backendRef: {name: a, port: 1}}}]`, ignored, "cannot be combined with RequestRedirect"},
		{"HTTPRoute", `backendRefs: [{name: a, port: 1, filters: [{type: RequestMirror, requestMirror: {backendRef: {name: a, port: 1}}}]}]`, ignored, `not supported on a backend`},
		{"HTTPRoute", `filters: [{type: ExtensionRef, extensionRef: {group: x, kind: Thing, name: z}}]`, unsupported, `filter "ExtensionRef"`},
		{"HTTPRoute", `filters: [{type: CORS, cors: {}}]`, "", ""},
		{"HTTPRoute", `filters: [{type: CORS}]`, unsupported, `is missing its configuration`},
		{"HTTPRoute", `filters: [{type: CORS, cors: {allowOrigins: ["ftp://x"]}}]`, ignored, `origin "ftp://x"`},
		{"HTTPRoute", `filters: [{type: CORS, cors: {allowOrigins: ["https://a.*.b"]}}]`, ignored, `origin "https://a.*.b"`},
		{"HTTPRoute", `filters: [{type: CORS, cors: {allowMethods: [BREW]}}]`, ignored, `method "BREW"`},
		{"HTTPRoute", `filters: [{type: CORS, cors: {allowHeaders: ["a b"]}}]`, ignored, `header "a b"`},
		{"HTTPRoute", `filters: [{type: CORS, cors: {exposeHeaders: ["a b"]}}]`, ignored, `header "a b"`},
		{"HTTPRoute", `filters: [{type: ExternalAuth}]`, unsupported, `filter "ExternalAuth"`},
		{"HTTPRoute", `sessionPersistence: {type: Memory}`, ignored, `unsupported type "Memory"`},
		{"HTTPRoute", `sessionPersistence: {sessionName: "a b"}`, ignored, `sessionName "a b"`},
		{"HTTPRoute", `sessionPersistence: {absoluteTimeout: 1h}`, ignored, `cookie.lifetimeType: Session is ignored`},
		{"HTTPRoute", `sessionPersistence: {type: Header, absoluteTimeout: 1h}`, ignored, `a header cannot expire`},
		{"HTTPRoute", `sessionPersistence: {cookieConfig: {lifetimeType: Permanent}}`, ignored, `requires absoluteTimeout`},
		{"HTTPRoute", `sessionPersistence: {}, backendRefs: [{name: a, port: 1}, {name: b, port: 1}]`, "", ""},
		{"HTTPRoute", `sessionPersistence: {type: Header}, backendRefs: [{name: a, port: 1}, {name: b, port: 1}]`, ignored, `echoes only one header`},
		{"HTTPRoute", `sessionPersistence: {}, backendRefs: [{name: a, port: 1}, {name: b, port: 1, weight: 0}]`, "", ""},
		{"GRPCRoute", `sessionPersistence: {type: Header, sessionName: x}`, "", ""},
		{"GRPCRoute", `sessionPersistence: {type: Header, header: {name: x}}`, "", ""},
		{"GRPCRoute", `sessionPersistence: {type: Header, header: {name: "a b"}}`, ignored, `header.name "a b"`},
		{"GRPCRoute", `sessionPersistence: {type: Header, cookie: {name: x}}`, ignored, `cookie is ignored: it requires type: Cookie`},
		{"GRPCRoute", `sessionPersistence: {header: {name: x}}`, ignored, `header is ignored: it requires type: Header`},
		{"HTTPRoute", `sessionPersistence: {cookie: {name: "a b"}}`, ignored, `cookie.name "a b"`},
		{"HTTPRoute", `sessionPersistence: {cookie: {name: a}, sessionName: b}`, ignored, `sessionName is ignored: cookie.name replaces it`},
		{"HTTPRoute", `sessionPersistence: {cookie: {lifetimeType: Permanent}}`, ignored, `cookie is ignored: a permanent cookie requires`},
		{"HTTPRoute", `sessionPersistence: {cookie: {path: shop}}`, ignored, `invalid path "shop"`},
		{"HTTPRoute", `sessionPersistence: {cookie: {path: "/a; Domain=b"}}`, ignored, `invalid path "/a; Domain=b"`},
		{"HTTPRoute", `filters: [{type: URLRewrite}]`, unsupported, `is missing its configuration`},
		{"HTTPRoute", `filters: [{type: RequestRedirect}]`, unsupported, `is missing its configuration`},
		{"HTTPRoute", `filters: [{type: RequestHeaderModifier}]`, unsupported, `is missing its configuration`},
		{"HTTPRoute", `filters: [{type: RequestHeaderModifier, requestHeaderModifier: {remove: [""]}}]`, unsupported, `header ""`},
		{"HTTPRoute", `filters: [{type: RequestHeaderModifier, requestHeaderModifier: {add: [{name: a, value: "\r"}]}}]`, unsupported, `header "a"`},
		{"HTTPRoute", `filters: [{type: RequestRedirect, requestRedirect: {scheme: gopher}}]`, unsupported, `scheme "gopher"`},
		{"HTTPRoute", `filters: [{type: RequestRedirect, requestRedirect: {statusCode: 299}}]`, unsupported, `status 299`},
		{"HTTPRoute", `filters: [{type: URLRewrite, urlRewrite: {path: {type: Rotate}}}]`, unsupported, `path modifier "Rotate"`},
		{"HTTPRoute", `filters: [{type: URLRewrite, urlRewrite: {}}, {type: RequestRedirect, requestRedirect: {}}]`, "IncompatibleFilters", "RequestRedirect cannot be combined with URLRewrite"},
		{"HTTPRoute", `backendRefs: [{name: a, port: 1, filters: [{type: Telepathy}]}]`, backend, `filter "Telepathy"`},
		{"HTTPRoute", `backendRefs: [{name: a, port: 1, filters: [{type: URLRewrite, urlRewrite: {}}]}]`, backend, `only modify headers`},
		{"HTTPRoute", `filters: [{type: CORS, cors: {}}, {type: CORS, cors: {}}]`, "IncompatibleFilters", `repeated`},
		{"HTTPRoute", `filters: [{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: Host, value: b}]}}]`, unsupported, "set hostname in a URLRewrite"},
		{"GRPCRoute", `filters: [{type: ResponseHeaderModifier, responseHeaderModifier: {remove: [host]}}]`, unsupported, "cannot change the Host header"},
		{"HTTPRoute", `matches: [{headers: [{name: ":authority", value: b}]}]`, unsupported, `header ":authority"`},
		{"HTTPRoute", `matches: [{}, {headers: [{type: RegularExpression, name: a, value: ".{1000}"}]}]`, unsupported, `match 1: regular`},
		{"HTTPRoute", `timeouts: {request: soon}`, ignored, `duration "soon"`},
		{"HTTPRoute", `timeouts: {request: -1s}`, ignored, `duration "-1s"`},
		{"HTTPRoute", `retry: {backoff: later}`, ignored, `duration "later"`},
		{"HTTPRoute", `retry: {attempts: -1}`, ignored, `-1 is negative, so calls are not retried`},
		{"GRPCRoute", `matches: [{method: {type: Glob, service: a}}]`, unsupported, `match type "Glob"`},
		{"GRPCRoute", `matches: [{method: {type: RegularExpression, service: "("}}]`, unsupported, "missing closing )"},
		{"GRPCRoute", `matches: [{method: {service: "a/b"}}]`, ignored, `service "a/b"`},
		{"GRPCRoute", `matches: [{method: {method: "a.b"}}]`, ignored, `gRPC method "a.b"`},
		{"GRPCRoute", `matches: [{headers: [{type: Prefix, name: a, value: b}]}]`, unsupported, `match type "Prefix"`},
		{"GRPCRoute", `sessionPersistence: {idleTimeout: 1m}`, ignored, `idleTimeout is ignored`},
		{"GRPCRoute", `filters: [{type: RequestMirror}]`, ignored, `is missing its configuration`},
		{"GRPCRoute", `filters: [{type: ExtensionRef}]`, unsupported, `filter "ExtensionRef"`},
		{"GRPCRoute", `filters: [{type: URLRewrite}]`, unsupported, `filter "URLRewrite"`},
	} {
		o := decode(t, c.kind, "rules: [{backendRefs: [{name: web, port: 80}]}, {"+c.rule+"}]")
		if o.Err != nil || len(o.Route.Rules) != 2 {
			t.Errorf("%s: %v, %+v", c.rule, o.Err, o.Route)
			continue
		}
		good, bad := o.Route.Rules[0], o.Route.Rules[1]
		if bad.Refused == "" && len(bad.Ignored) > 0 {
			bad.Refused, bad.Detail = ignored, strings.Join(bad.Ignored, "; ")
		} else if bad.Refused == "" && len(bad.Backends) > 0 && bad.Backends[0].Refused != "" {
			bad.Refused, bad.Detail = backend, bad.Backends[0].Detail
		}
		if good.Refused != "" || bad.Refused != c.refused || !strings.Contains(bad.Detail, c.detail) || (bad.Detail == "") != (c.refused == "") {
			t.Errorf("%s: refused %q for %q (and the good rule: %q), want %q for %q", c.rule, bad.Refused, bad.Detail, good.Refused, c.refused, c.detail)
		}
	}
}

func TestCoreGroupIsTheEmptyGroup(t *testing.T) {
	dir := nodecache.New(nodecache.Options{})
	table := gateway.NewTable(dir, slog.New(slog.DiscardHandler))
	table.Upsert(decode(t, "ReferenceGrant",
		`{from: [{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: prod}], to: [{group: core, kind: Service}]}`, "other"))
	table.Upsert(decode(t, "HTTPRoute", `
parentRefs: [{group: core, kind: Service, name: web}]
rules: [{backendRefs: [{group: core, kind: Service, namespace: other, name: api, port: 80}]}]`))
	routes := dir.RoutesOf(nodecache.Name{Namespace: "prod", Name: "web"})
	if len(routes) != 1 || routes[0].Rules[0].Backends[0].Refused != "" || !routes[0].Rules[0].Backends[0].Granted {
		t.Errorf("routes: %+v", routes)
	}
}

func TestProblemsOfARouteAreLoggedOnce(t *testing.T) {
	const parent = `parentRefs: [{group: "", kind: Service, name: web}], `
	for spec, want := range map[string]string{
		`parentRefs: [{kind: Service, name: web}]`:                             "not a Service",
		`parentRefs: [{group: "", kind: service, name: web}]`:                  "not a Service",
		parent + `rules: [{filters: [{type: ExternalAuth}]}]`:                  "its calls fail",
		parent + `rules: [{timeouts: {request: soon}}]`:                        "timeouts.request is ignored",
		parent + `rules: [{backendRefs: [{name: a, port: 1, filters: [{}]}]}]`: "backend cannot be used",
		`parentRefs: [{name: gw}], rules: [{filters: [{type: ExternalAuth}]}]`: "",
	} {
		var log strings.Builder
		table := gateway.NewTable(nodecache.New(nodecache.Options{}), slog.New(slog.NewTextHandler(&log, nil)))
		table.Upsert(decode(t, "HTTPRoute", "{"+spec+"}"))
		table.Upsert(decode(t, "HTTPRoute", "{"+spec+"}"))
		if got := log.String(); strings.Count(got, "\n") != min(len(want), 1) || !strings.Contains(got, want) {
			t.Errorf("%s: logged %q, want %q", spec, got, want)
		}
	}
}

func TestBackendsThatAreNoServicesAreRefused(t *testing.T) {
	o := decode(t, "HTTPRoute", `
rules:
- backendRefs:
  - {name: web, port: 80}
  - {kind: Bucket, name: web, port: 80}
  - {group: example.com, kind: Service, name: web, port: 80}
  - {name: web}
  - {name: web, port: 80, weight: -1}
`)
	want := []string{"", "InvalidKind", "InvalidKind", "BackendNotFound", ""}
	for i, b := range o.Route.Rules[0].Backends {
		if b.Refused != want[i] || (b.Refused == "InvalidKind") != (b.Service == nodecache.Name{}) {
			t.Errorf("backend %d: %+v, want %q", i, b, want[i])
		}
	}
	if w := o.Route.Rules[0].Backends[4].Weight; w != 0 {
		t.Errorf("weight %d", w)
	}
}

func TestObjectWithAnUnreadableSpecHasItsName(t *testing.T) {
	for kind, spec := range map[string]string{
		"HTTPRoute": `rules: {not: a list}`, "GRPCRoute": `rules: [{matches: [{method: text}]}]`, "ReferenceGrant": `from: 1`, "TCPRoute": `{}`,
	} {
		o := decode(t, kind, spec)
		if o.Err == nil || strings.ContainsAny(o.Err.Error(), "\r\n") || o.Route != nil || o.Grant != nil || o.String() != "prod/r" || o.UID != "u" {
			t.Errorf("%s: %+v, error %v", kind, o, o.Err)
		}
	}
	if _, err := gateway.Decode("HTTPRoute", []byte(`{"metadata": 1}`)); err == nil {
		t.Error("an object without metadata is one")
	}
}

func TestReadVersionsAreThoseOfTheSameForm(t *testing.T) {
	for _, c := range []struct {
		kind, version string
		want          bool
	}{
		{"HTTPRoute", "v1", true}, {"HTTPRoute", "v1beta1", true}, {"GRPCRoute", "v1alpha2", true}, {"ReferenceGrant", "v1beta1", true},
		{"HTTPRoute", "v1alpha1", false}, {"HTTPRoute", "v2", false}, {"TCPRoute", "v1", false}, {"", "", false},
	} {
		if gateway.Reads(c.kind, c.version) != c.want {
			t.Errorf("%s %s: read %t", c.kind, c.version, !c.want)
		}
	}
}

// Neither Decode nor the table panics on any input.
func FuzzDecode(f *testing.F) {
	for _, seed := range []string{
		`{}`, `{"metadata":{"name":"a"},"spec":{"rules":[{"matches":[{"path":{"type":"Exact","value":"/"}}]}]}}`,
		`{"spec":{"parentRefs":[{"port":-1}],"rules":[{"backendRefs":[{"port":70000,"weight":-5,"namespace":"x"}],"filters":[{"type":"URLRewrite","urlRewrite":{"path":{"type":"ReplaceFullPath"}}}]}]}}`,
		`{"spec":{"rules":[{"matches":[{"method":{"type":"RegularExpression","service":"("}}],"timeouts":{"request":"99999999h"},"retry":{"codes":[1e3],"attempts":-1}}]}}`,
		`{"spec":{"from":[{"group":"gateway.networking.k8s.io","kind":"HTTPRoute","namespace":"a"}],"to":[{"kind":"Service","name":""}]}}`,
		`{"metadata":{"creationTimestamp":"x"}}`, `{"spec":null,"metadata":null}`, `[`,
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		dir := nodecache.New(nodecache.Options{})
		table := gateway.NewTable(dir, slog.New(slog.DiscardHandler))
		for _, kind := range []string{"ReferenceGrant", "HTTPRoute", "GRPCRoute"} {
			o, err := gateway.Decode(kind, data)
			if err != nil {
				if strings.ContainsAny(err.Error(), "\r\n") {
					t.Errorf("error of several lines: %q", err)
				}
				continue
			}
			if (o.Err == nil) != (o.Route != nil || o.Grant != nil) {
				t.Errorf("%s: %+v", kind, o)
			}
			table.Upsert(o)
			if o.Route == nil {
				continue
			}
			for _, rule := range o.Route.Rules {
				if len(rule.Matches) == 0 || (rule.Refused == "") != (rule.Detail == "") {
					t.Errorf("rule %+v", rule)
				}
			}
			held := dir.Route(o.UID)
			if held == nil || len(held.Rules) != len(o.Route.Rules) {
				t.Errorf("the directory holds %+v", held)
			}
		}
	})
}

func TestAnnotationsOfARouteAreLogged(t *testing.T) {
	var log strings.Builder
	table := gateway.NewTable(nodecache.New(nodecache.Options{}), slog.New(slog.NewTextHandler(&log, nil)))
	for _, key := range []string{"example.com/other", "fingerpost.dev/retry-on", "fingerpost.dev/retry-on"} {
		o, err := gateway.Decode(gateway.GRPCRoute, []byte(`{"metadata": {"name": "a", "annotations": {"`+key+`": "reset"}}, "spec": {}}`))
		if err != nil {
			t.Fatal(err)
		}
		table.Upsert(o)
	}
	if got := log.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "retry-on has no effect on the route: move it to the pod template") {
		t.Errorf("logged %q", got)
	}
}

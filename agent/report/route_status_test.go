package report_test

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/agent/report"
	"github.com/fingerpost/fingerpost/nodecache"
)

// decodeRoute returns a route of generation 3. name is NAMESPACE/NAME, and spec is YAML.
func decodeRoute(t *testing.T, kind, name, spec string, status ...gatewayv1.RouteParentStatus) *gateway.Object {
	t.Helper()
	ns, n, _ := strings.Cut(name, "/")
	var body any
	if err := yaml.Unmarshal([]byte(spec), &body); err != nil {
		t.Fatal(err)
	}
	text, err := json.Marshal(map[string]any{
		"apiVersion": "gateway.networking.k8s.io/v1", "kind": kind, "spec": body, "status": map[string]any{"parents": status},
		"metadata": map[string]any{"namespace": ns, "name": n, "uid": kind + " " + name, "generation": 3},
	})
	if err != nil {
		t.Fatal(err)
	}
	o, err := gateway.Decode(kind, text)
	if err != nil || o.Err != nil {
		t.Fatal(err, o.Err)
	}
	return o
}

// parentRefs returns the parentRefs of a spec. Each name is a Service of the namespace prod, as
// NAME or NAME:PORT.
func parentRefs(names ...string) string {
	text := "parentRefs: ["
	for _, name := range names {
		name, port, _ := strings.Cut(name, ":")
		if port != "" {
			port = ", port: " + port
		}
		text += fmt.Sprintf(`{group: "", kind: Service, name: %s, namespace: prod%s}, `, name, port)
	}
	return text + "]"
}

// addServices adds the Services to which the routes of the test refer.
func addServices(d *nodecache.Directory) {
	for _, f := range []*nodecache.KubeService{
		{Name: "web", Ports: []nodecache.ServicePort{{Name: "http", Port: 80}, {Name: "grpc", Port: 81}}},
		{Name: "api", Ports: []nodecache.ServicePort{{Port: 80}, {Name: "tls", Port: 443, AppProtocol: "https"}}},
		{Name: "ext", External: "example.org", Ports: []nodecache.ServicePort{{Port: 80}}},
		{Name: "portless"},
		{Name: "peers", Headless: true, Ports: []nodecache.ServicePort{{Name: "grpc", Port: 80}}},
		{Name: "balanced", Headless: true, BalancesPods: true, Ports: []nodecache.ServicePort{{Name: "grpc", Port: 80}, {Name: "http", Port: 81}}},
		{Name: "unmarked", Ports: []nodecache.ServicePort{{Name: "a", Port: 80}, {Name: "b", Port: 81}}},
		{Name: "mixed", Ports: []nodecache.ServicePort{{Name: "http", Port: 80}, {Name: "b", Port: 81}}},
	} {
		f.Namespace, f.UID, f.Type = "prod", f.Name, "ClusterIP"
		d.UpsertService(f)
	}
}

func TestParentStatuses(t *testing.T) {
	const (
		good     = "Accepted=True/Accepted: Route is accepted"
		resolved = "ResolvedRefs=True/ResolvedRefs: All references are resolved"
		fails    = ". Calls routed to these backends fail"
		toAPI    = "rules: [{backendRefs: [{name: api, port: 80}]}]"
		odd      = `{filters: [{type: ExtensionRef, extensionRef: {group: x.org, kind: Thing, name: z}}], backendRefs: [{name: api, port: 80}]}`
	)
	lines := func(l ...string) []string { return l }
	no := func(reason, text string) string { return "Accepted=False/" + reason + ": " + text }
	un := func(reason, text string) string { return "ResolvedRefs=False/" + reason + ": " + text + fails }
	skips := func(ports, service, text string) string {
		return no("NotRedirected", "Connections to port "+ports+" of Service prod/"+service+" skip the route, because "+text)
	}
	const notMarked = "the protocol is not marked as HTTP or gRPC"
	const stillUsed = ". Proxyless clients and direct calls to the sidecar still use the route"
	mirror := func(ref string) string {
		return "{type: RequestMirror, requestMirror: {backendRef: {name: " + ref + "}}}"
	}
	grpc := `{parentRefs: [{group: "", kind: Service, name: web}], rules: [{backendRefs: [{name: api, port: 80}]}]}`
	const conflict = " and takes precedence over HTTPRoutes; attach the routes to different ports, or use only GRPCRoutes"

	for _, c := range []struct {
		name, kind, route string
		spec              string
		others            map[string]string // specs of GRPCRoutes, by name
		want              []string          // each parent Service, followed by its conditions
	}{
		{name: "accepted", spec: parentRefs("web") + "\n" + toAPI, want: lines("web", good, resolved)},
		{name: "parents that are no Services are ignored", spec: "parentRefs: [{name: web}, {name: web, kind: Service, group: example.org}]\n" + toAPI},
		{name: "each parent has its own conditions", spec: parentRefs("web", "gone", "web:80", "portless") + "\n" + toAPI, want: lines(
			"web", good, resolved,
			"gone", no("NoMatchingParent", "Service prod/gone not found; create it or fix parentRefs"), resolved,
			"web:80", good, resolved,
			"portless", no("NoMatchingParent", "Service prod/portless has no TCP port (available: none); fix parentRefs or the Service"), resolved)},
		{name: "no such port", spec: parentRefs("web:82") + "\n" + toAPI, want: lines(
			"web:82", no("NoMatchingParent", "Service prod/web has no TCP port 82 (available: 80 http, 81 grpc); fix parentRefs or the Service"), resolved)},
		{name: "no such section", spec: `parentRefs: [{group: "", kind: Service, name: web, sectionName: grpc, port: 80}]` + "\n" + toAPI, want: lines(
			"web:80", no("NoMatchingParent", "Service prod/web has no TCP port 80 named grpc (available: 80 http, 81 grpc); fix parentRefs or the Service"), resolved)},
		{name: "no rule", kind: "GRPCRoute", spec: parentRefs("web"), want: lines("web", no("UnsupportedValue", "Route has no rules; add at least one"), resolved)},
		{name: "no supported rule", spec: parentRefs("web") + "\nrules: [" + odd + "]", want: lines(
			"web", no("UnsupportedValue", `All rules are invalid: rule 0: unsupported filter "ExtensionRef". Calls that match them fail`), resolved)},
		{name: "filters that exclude one another", spec: parentRefs("web") + "\nrules: [{filters: [{type: RequestRedirect, requestRedirect: {port: 81}}, {type: URLRewrite, urlRewrite: {hostname: x}}]}]", want: lines(
			"web", no("IncompatibleFilters", "All rules are invalid: rule 0: RequestRedirect cannot be combined with URLRewrite. Calls that match them fail"), resolved)},
		{name: "one of two rules is not supported", spec: parentRefs("web") + "\nrules: [{backendRefs: [{name: api, port: 80}]}, {name: copy, " + odd[1:] + "]", want: lines(
			"web", good, resolved, `PartiallyInvalid=True/UnsupportedValue: Dropped Rule 1 (copy): unsupported filter "ExtensionRef". Calls that match the rule fail`)},
		{name: "a regular expression that Envoy would reject", spec: parentRefs("web") + "\nrules: [{backendRefs: [{name: api, port: 80}]}, {matches: [{path: {type: RegularExpression, value: '/(a{1,100}){1,9}.{1000}'}}]}]", want: lines(
			"web", good, resolved, "PartiallyInvalid=True/UnsupportedValue: Dropped Rule 1: match 0: *. Calls that match the rule fail")},
		{name: "a route that is not accepted is not partially invalid", spec: parentRefs("gone") + "\nrules: [{}, " + odd + "]", want: lines(
			"gone", no("NoMatchingParent", "Service prod/gone not found; create it or fix parentRefs"), resolved)},

		{name: "backends that do not exist", spec: parentRefs("web") + "\nrules: [{backendRefs: [{name: api, port: 80}, {name: gone, port: 80}]}, {name: r, backendRefs: [{name: api, port: 8}]}]", want: lines("web", good,
			un("BackendNotFound", "rule 0, backend 1: Service prod/gone not found; create it or fix backendRefs; rule 1 (r), backend 0: Service prod/api has no TCP port 8 (available: 80, 443 tls); fix backendRefs or the Service"))},
		{name: "a backend without a port", spec: parentRefs("web") + "\nrules: [{backendRefs: [{name: api}]}]", want: lines("web", good,
			un("BackendNotFound", "rule 0, backend 0: the reference to Service prod/api has no port; add one"))},
		{name: "a backend that is no Service", spec: parentRefs("web") + "\nrules: [{backendRefs: [{name: api, kind: Bucket, group: x.org}]}]", want: lines("web", good,
			un("InvalidKind", "rule 0, backend 0: unsupported backend kind; reference a Service"))},
		{name: "an ExternalName Service as backend", spec: parentRefs("web") + "\nrules: [{backendRefs: [{name: ext, port: 80}]}]", want: lines("web", good,
			un("InvalidKind", "rule 0, backend 0: Service prod/ext has unsupported type ExternalName; reference a Service with pods"))},
		{name: "a backend port with TLS", spec: parentRefs("web") + "\nrules: [{backendRefs: [{name: api, port: 443}]}]", want: lines("web", good,
			un("UnsupportedProtocol", "rule 0, backend 0: port 443 of Service prod/api has appProtocol https, but calls are sent in plaintext; use a port without TLS"))},
		{name: "a backend in another namespace needs no ReferenceGrant", route: "dev/r", spec: parentRefs("web") + "\nrules: [{backendRefs: [{name: api, namespace: prod, port: 80}]}]", want: lines("web", good, resolved)},

		{name: "mirrors", spec: parentRefs("web") + "\nrules: [{filters: [" + mirror("api, port: 80") + "], backendRefs: [{name: api, port: 80}]}]", want: lines("web", good, resolved)},
		{name: "a mirror that does not exist", spec: parentRefs("web") + "\nrules: [{filters: [" + mirror("api, port: 80") + ", " + mirror("gone, port: 80") + "], backendRefs: [{name: gone, port: 80}]}]", want: lines("web", good,
			"ResolvedRefs=False/BackendNotFound: rule 0, backend 0: Service prod/gone not found; create it or fix backendRefs"+fails+". rule 0, mirror 1: Service prod/gone not found; create it or fix backendRefs. Calls are not mirrored to these backends")},
		{name: "a mirror that is no Service", kind: "GRPCRoute", spec: parentRefs("web") + "\nrules: [{filters: [" + mirror("a, kind: Bucket, group: x.org") + "]}]", want: lines("web", good,
			"ResolvedRefs=False/InvalidKind: rule 0, mirror 0: unsupported backend kind; reference a Service. Calls are not mirrored to these backends")},
		{name: "a mirror of one backend", spec: parentRefs("web") + "\nrules: [{backendRefs: [{name: api, port: 80, filters: [" + mirror("api, port: 80") + "]}]}]", want: lines(
			"web", good, resolved, "PartiallyInvalid=True/UnsupportedValue: Dropped Rule 0 in part: RequestMirror is ignored: it is not supported on a backend; move it to the rule's filters. The rest of the rule applies")},
		{name: "an unsupported filter of a backend", spec: parentRefs("web") + "\nrules: [{backendRefs: [{name: api, port: 80, filters: [{type: ExternalAuth}]}]}]", want: lines(
			"web", good, un("UnsupportedValue", `rule 0, backend 0: unsupported filter "ExternalAuth"`))},
		{name: "a mirror of a redirect", spec: parentRefs("web") + "\nrules: [{filters: [{type: RequestRedirect, requestRedirect: {port: 81}}, " + mirror("api, port: 80") + "]}]", want: lines(
			"web", good, resolved, "PartiallyInvalid=True/UnsupportedValue: Dropped Rule 0 in part: RequestMirror is ignored: it cannot be combined with RequestRedirect. The rest of the rule applies")},

		{name: "a headless Service", spec: parentRefs("peers") + "\n" + toAPI, want: lines(
			"peers", skips("80", "peers", "the Service is headless, and has not opted in; *"+stillUsed), resolved)},
		{name: "a headless Service that has opted in", spec: parentRefs("balanced", "balanced:81") + "\n" + toAPI, want: lines(
			"balanced", good+", except on port 81, where the Service is headless, and the protocol is not gRPC", resolved,
			"balanced:81", skips("81", "balanced", "the Service is headless, and the protocol is not gRPC; *"), resolved)},
		{name: "an ExternalName Service", spec: parentRefs("ext") + "\n" + toAPI, want: lines(
			"ext", skips("80", "ext", "the Service is an ExternalName; attach the route to a Service with a ClusterIP"), resolved)},
		{name: "a TLS port", spec: parentRefs("api:443") + "\n" + toAPI, want: lines(
			"api:443", skips("443", "api", "the name or appProtocol implies TLS; *"), resolved)},
		{name: "only unmarked ports", spec: parentRefs("unmarked") + "\n" + toAPI, want: lines(
			"unmarked", skips("80, 81", "unmarked", notMarked+"; add the port to parentRefs, or set its appProtocol to http or grpc"+stillUsed), resolved)},
		{name: "an unmarked port in parentRefs", spec: parentRefs("unmarked:80") + "\n" + toAPI, want: lines("unmarked:80", good, resolved)},
		{name: "another route names an unmarked port", kind: "GRPCRoute", spec: parentRefs("unmarked") + "\n" + toAPI, others: map[string]string{"prod/g": "{" + parentRefs("unmarked:80") + ", rules: [{}]}"}, want: lines(
			"unmarked", good+", except on port 81, where "+notMarked, resolved)},
		{name: "a conflict on the only marked port", spec: parentRefs("mixed") + "\n" + toAPI, others: map[string]string{"prod/g": "{" + parentRefs("mixed:80") + ", rules: [{}]}"}, want: lines(
			"mixed", no("Conflicted", "GRPCRoute prod/g is attached to port 80 of Service prod/mixed"+conflict+". Connections to port 81 *"), resolved)},
		{name: "an HTTPRoute conflicts with GRPCRoutes", spec: parentRefs("web", "web:80") + "\n" + toAPI, others: map[string]string{"prod/g": grpc, "prod/h": grpc}, want: lines(
			"web", no("Conflicted", "GRPCRoute prod/g is attached to port 80, 81 of Service prod/web"+conflict), resolved,
			"web:80", no("Conflicted", "GRPCRoute prod/g is attached to port 80 of Service prod/web"+conflict), resolved)},
		{name: "an HTTPRoute conflicts with a GRPCRoute on one port", spec: parentRefs("web", "web:81") + "\n" + toAPI, others: map[string]string{"prod/g": "{" + parentRefs("web:80") + ", rules: [{}]}"}, want: lines(
			"web", "Accepted=True/Accepted: Route is accepted, except on port 80, where GRPCRoute prod/g takes precedence", resolved,
			"web:81", good, resolved)},
		{name: "a GRPCRoute that no call can match causes no conflict", spec: parentRefs("web") + "\n" + toAPI, others: map[string]string{"prod/g": "{" + parentRefs("web") + ", rules: [{matches: [{method: {service: a/b}}]}]}"},
			want: lines("web", good, resolved)},
		{name: "a GRPCRoute that fails its calls still conflicts", spec: parentRefs("web") + "\n" + toAPI, others: map[string]string{"prod/g": "{" + parentRefs("web") + ", rules: [" + odd + "]}"},
			want: lines("web", no("Conflicted", "GRPCRoute prod/g is attached to port 80, 81 of Service prod/web"+conflict), resolved)},
		{name: "a producer GRPCRoute does not conflict with a consumer HTTPRoute", route: "dev/r", spec: parentRefs("web") + "\n" + toAPI, others: map[string]string{"prod/g": grpc}, want: lines(
			"web", good, un("BackendNotFound", "rule 0, backend 0: Service dev/api not found; create it or fix backendRefs"))},
		{name: "two consumer routes of one namespace conflict", route: "dev/r", spec: parentRefs("web") + "\nrules: [{}]", others: map[string]string{"dev/g": "{" + parentRefs("web") + ", rules: [{}]}"}, want: lines(
			"web", no("Conflicted", "GRPCRoute dev/g is attached to port 80, 81 of Service prod/web"+conflict), resolved)},
		{name: "two GRPCRoutes do not conflict", kind: "GRPCRoute", spec: parentRefs("web") + "\n" + toAPI, others: map[string]string{"prod/g": grpc}, want: lines("web", good, resolved)},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := nodecache.New(nodecache.Options{})
			table := gateway.NewTable(dir, slog.New(slog.DiscardHandler))
			addServices(dir)
			kind, name := "HTTPRoute", "prod/r"
			if c.kind != "" {
				kind = c.kind
			}
			if c.route != "" {
				name = c.route
			}
			for other, spec := range c.others {
				table.Upsert(decodeRoute(t, "GRPCRoute", other, spec))
			}
			table.Upsert(decodeRoute(t, kind, name, c.spec))
			said := report.ParentStatuses(dir.Route(kind+" "+name), dir)
			var got []string
			for _, s := range said {
				parent := s.Parent.Name.Name
				if s.Parent.Port != 0 {
					parent += fmt.Sprintf(":%d", s.Parent.Port)
				}
				got = append(got, parent)
				for _, k := range s.Conditions {
					if k.ObservedGeneration != 3 {
						t.Errorf("condition %+v has not observed generation 3", k)
					}
					got = append(got, fmt.Sprintf("%s=%s/%s: %s", k.Type, k.Status, k.Reason, k.Message))
				}
			}
			same := func(want, got string) bool {
				before, after, any := strings.Cut(want, "*")
				return want == got || any && strings.HasPrefix(got, before) && strings.HasSuffix(got, after) && len(got) > len(want)
			}
			if !slices.EqualFunc(c.want, got, same) {
				t.Errorf("conditions\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(c.want, "\n"))
			}
		})
	}
}

// The Gateway API limits the length of a condition's message, so a long list of errors is
// truncated.
func TestLongMessagesAreTruncated(t *testing.T) {
	dir := nodecache.New(nodecache.Options{})
	var rules []string
	for range 16 {
		rules = append(rules, "{backendRefs: ["+strings.Repeat("{name: gone-"+strings.Repeat("é", 30)+", port: 80}, ", 16)+"]}")
	}
	o := decodeRoute(t, "HTTPRoute", "prod/r", parentRefs("web")+"\nrules: ["+strings.Join(rules, ", ")+"]")
	refs := report.ParentStatuses(o.Route, dir)[0].Conditions[1]
	if n := len(refs.Message); n < 4000 || n > 4100 || strings.Contains(refs.Message, "�") {
		t.Errorf("%d bytes: %s", n, refs.Message)
	}
}

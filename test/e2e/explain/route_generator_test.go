//go:build integration

package explain_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
)

type object = map[string]any

const uuid = "0f8fad5b-d9cb-469f-a165-70867728950e"

// The vocabulary is small, so that most calls match several rules.
var (
	backendNames = []string{"red", "green", "blue", "gray"}
	serviceNames = []string{"shop.Cart", "shop.CartAdmin", "shop.v1.Cart", "shopxCart", "Bank"}
	methodNames  = []string{"Say", "SayHello", "say", "Get", "GetAll"}
	headerNames  = []string{"tenant", "x-canary"}
	headerValues = []string{"a", "b", "A", "ab", "a,b", "a.b", "^a$", uuid, uuid + "0"}
	httpPaths    = []string{"/", "/api", "/api/", "/api/v1", "/apis", "/api/v1/" + uuid, "/API", "/shop.Cart/Say/more"}
	queries      = []string{"", "", "?q=a", "?q=b&q=a", "?Q=a", "?r=1&q=ab", "?q", "?q=%61"}
	verbs        = []string{"GET", "POST", "PUT"}

	serviceExpressions = append(expressions(`shop\..*`, `^shop.Cart$`, `.*Cart`, `^Bank$|^shop\.v\d+\.Cart$`, `[^.]+`,
		`(?i)^SHOP\.cart`, `\Qshop.Cart`, `^(shop\.)?(v1\.)?[A-Z][a-z]{1,60}$`), condition{regex, `shop\.(?!v1).*`, `shop\..*`})
	methodExpressions = append(expressions(`Sa.*`, `^Sa.*$`, `Say|Get`, `^Say$|^Get.+`, `(^Get|Hello$|^say$)`, `(?i)say`,
		`\AGet\w*\z`, `[^$^]{3}`, `.*(All$|Hello$)`, `[A-Za-z]{4,64}`), condition{regex, `Get(?=All).*`, `Get.*`})
	valueExpressions = append(expressions(`a|b`, `^a$`, `a.*`, `(?i)a`, `[0-9a-f-]{36}`, `.+,.+`, `\Qa.b`, `.{2,200}`,
		`^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`), condition{regex, `(a)\1`, `.*`})
	pathExpressions = append(expressions(`/shop\..*`, `^/[^/]+/Say$`, `/api(/.*)?`, `.*/Get.*|/Bank/.*`, `(?i)/api`,
		`/api/v1/[0-9a-f-]{36}`, `^/[\w.]{1,50}/\w{1,3}$`), condition{regex, `/shop(?!x).*`, `/shop.*`})
)

func expressions(values ...string) []condition {
	var out []condition
	for _, v := range values {
		out = append(out, condition{kind: regex, value: v})
	}
	return out
}

// generator makes routes, each as a manifest and for the model, and calls.
type generator struct{ *rand.Rand }

func pick[T any](g generator, from ...T) T { return from[g.IntN(len(from))] }

func (g generator) oneIn(n int) bool { return g.IntN(n) == 0 }

// routes returns the routes of a Service in the namespace prod. The first one applies to all callers.
func (g generator) routes(service string) (routes []modelRoute, manifests []any) {
	kind := pick(g, "GRPCRoute", "HTTPRoute")
	for i := range 1 + g.IntN(3) {
		r := modelRoute{kind: kind, namespace: "prod", name: fmt.Sprintf("%s-%d", service, 9-i), minute: g.IntN(2)}
		if i > 0 && g.oneIn(4) {
			r.kind, r.namespace = pick(g, "GRPCRoute", "HTTPRoute"), pick(g, "prod", "shop", "other")
		}
		var rules []object
		for range 1 + g.IntN(4) {
			rule, manifest := g.rule(r.kind)
			r.rules, rules = append(r.rules, rule), append(rules, manifest)
		}
		parent := object{"group": pick(g, "", "core"), "kind": "Service", "namespace": "prod", "name": service}
		maps.Copy(parent, pick(g, nil, object{"port": 80}, object{"sectionName": "api"}))
		routes, manifests = append(routes, r), append(manifests, object{
			"apiVersion": "gateway.networking.k8s.io/v1",
			"kind":       r.kind,
			"metadata": object{
				"namespace": r.namespace, "name": r.name, "creationTimestamp": fmt.Sprintf("2026-05-01T12:0%d:00Z", r.minute),
			},
			"spec": object{"parentRefs": []object{parent}, "rules": rules},
		})
	}
	return routes, manifests
}

func (g generator) rule(kind string) (modelRule, object) {
	var rule modelRule
	var matches, backends []object
	for range pick(g, 0, 1, 1, 1, 1, 2) {
		m, manifest := g.match(kind)
		rule.matches, matches = append(rule.matches, m), append(matches, manifest)
	}
	if matches == nil {
		rule.matches = []modelMatch{{}}
		if kind == "HTTPRoute" {
			rule.matches[0].path = condition{kind: prefix, value: "/"}
		}
	}
	extension := []object{{"type": "ExtensionRef", "extensionRef": object{"group": "example.com", "kind": "Auth", "name": "a"}}}
	mirror := object{"backendRef": object{"name": "gray", "namespace": "prod", "port": 80}}
	for i := range pick(g, 1, 1, 1, 1, 2, 3) {
		outcome := pick(g, backendNames...)
		b := object{"name": outcome, "namespace": "prod", "port": 80}
		switch g.IntN(32) {
		case 0:
			b["name"], outcome = "missing", failed
		case 1:
			b["port"], outcome = 81, failed
		case 2:
			b["filters"], outcome = extension, failed
		case 3, 4:
			b["filters"] = []object{{"type": "RequestMirror", "requestMirror": mirror}}
		case 5, 6, 7, 8:
			b["group"], b["kind"] = "core", "Service"
		}
		weight := pick(g, 1, 1, 3, 900)
		if g.oneIn(2) && i > 0 || g.oneIn(30) {
			weight = 0
		} else {
			rule.outcomes = append(rule.outcomes, outcome)
		}
		b["weight"] = weight
		backends = append(backends, b)
	}
	manifest := object{"matches": matches, "backendRefs": backends}
	switch g.IntN(24) {
	case 0:
		manifest["filters"], rule.isUnsafe = extension, true
	case 1:
		manifest["filters"], rule.isUnsafe = []object{{"type": "ExternalAuth"}}, true
	case 2, 3:
		manifest["sessionPersistence"] = object{"type": "Header", "absoluteTimeout": "1h"}
	case 4, 5:
		mirror["percent"] = 101
		manifest["filters"] = []object{{"type": "RequestMirror", "requestMirror": mirror}}
	case 6, 7:
		manifest["filters"] = []object{{"type": "RequestHeaderModifier", "requestHeaderModifier": object{"remove": headerNames}}}
		rule.changesRequest = true
	}
	return rule, manifest
}

func (g generator) match(kind string) (modelMatch, object) {
	var m modelMatch
	manifest := object{}
	if kind == "GRPCRoute" {
		manifest["method"] = g.methodMatch(&m)
	} else {
		service := "/" + pick(g, serviceNames...)
		m.path = pick(g,
			condition{kind: prefix, value: pick(g, "/", service, service+"/", service+"/Say", "/shop", "/api", "/api/v1/")},
			condition{kind: exact, value: pick(g, service+"/"+pick(g, methodNames...), pick(g, httpPaths...))},
			pick(g, pathExpressions...))
		manifest["path"] = object{"type": m.path.kind, "value": m.path.value}
		if g.oneIn(5) {
			m.verb = pick(g, verbs...)
			manifest["method"] = m.verb
		}
		if g.oneIn(6) {
			m.query = map[string]condition{"q": pick(g, condition{kind: exact, value: "a"}, condition{kind: regex, value: "^a.*"})}
			manifest["queryParams"] = valueMatches(m.query)
		}
	}
	m.headers = map[string]condition{}
	for _, name := range headerNames {
		if g.oneIn(4) {
			m.headers[pick(g, name, strings.ToUpper(name))] = pick(g,
				condition{kind: exact, value: pick(g, headerValues...)}, pick(g, valueExpressions...), pick(g, valueExpressions...))
		}
	}
	manifest["headers"] = valueMatches(m.headers)
	return m, manifest
}

// methodMatch sets the service and method of a GRPCRoute match, and returns their manifest.
func (g generator) methodMatch(m *modelMatch) object {
	service, method := pick(g, serviceExpressions...), pick(g, methodExpressions...)
	manifest, dot := object{"type": pick(g, exact, regex)}, ""
	if manifest["type"] == exact {
		service, method = condition{kind: exact, value: pick(g, serviceNames...)}, condition{kind: exact, value: pick(g, methodNames...)}
		dot = pick(g, "", "", ".")
	}
	parts := g.IntN(3)
	if parts != 0 {
		m.service, manifest["service"] = service, dot+service.value
	}
	if parts != 1 {
		m.method, manifest["method"] = method, method.value
	}
	return manifest
}

func valueMatches(conditions map[string]condition) []object {
	var out []object
	for _, name := range slices.Sorted(maps.Keys(conditions)) {
		out = append(out, object{"name": name, "type": conditions[name].kind, "value": conditions[name].value})
	}
	return out
}

func (g generator) grpcCall() *modelCall {
	c := &modelCall{path: "/" + pick(g, serviceNames...) + "/" + pick(g, methodNames...), headers: map[string][]string{}}
	for _, name := range headerNames {
		for range pick(g, 0, 0, 0, 0, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 2) {
			c.headers[name] = append(c.headers[name], pick(g, "a", "b", uuid, pick(g, headerValues...)))
		}
	}
	return c
}

func (g generator) httpCall() *modelCall {
	c := g.grpcCall()
	c.path, c.verb = pick(g, c.path, pick(g, httpPaths...))+pick(g, queries...), pick(g, verbs...)
	return c
}

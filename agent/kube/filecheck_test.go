package kube

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"
	"sigs.k8s.io/yaml"
)

const sampleRules = `apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata:
  name: cart
  namespace: shop
spec:
  parentRefs:
  - group: ""
    kind: Service
    name: cart
    port: 50051
  rules:
  - matches:
    - method:
        service: shop.Cart
        method: Get
      headers:
      - name: x-city
        value: Zürich
    backendRefs:
    - name: canary
      port: 50051
      weight: 10
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: web
  namespace: shop
spec:
  rules:
  - matches:
    - path:
        type: Exact
        value: /a
    timeouts:
      request: 1s
---
apiVersion: gateway.networking.k8s.io/v1beta1
kind: ReferenceGrant
metadata:
  name: grant
  namespace: shop
spec:
  from:
  - group: gateway.networking.k8s.io
    kind: GRPCRoute
    namespace: web
  to:
  - group: ""
    kind: Service
    name: cart
---
apiVersion: policy.fingerpost.dev/v1alpha1
kind: AuthorizationPolicy
metadata:
  name: cart
  namespace: shop
spec:
  mode: Shadow
  targetRefs:
  - kind: Deployment
    name: cart
  rules:
  - name: web
    sources:
    - type: Workload
      workload:
        name: web
        namespace: front
    ports: [50051]
    grpc:
    - service: shop.Cart
      methods: [Get]
`

// loadRules returns the routes and policies of a file, and every error and warning about it.
func loadRules(t *testing.T, text string) (rules []any, messages string) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "rules.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	s, err := NewFile(path, nil, nil).read()
	if err != nil {
		return nil, strings.ReplaceAll(err.Error(), path, "")
	}
	lines := s.problems
	for _, p := range s.policies {
		if p.Err != nil {
			lines = append(lines, p.Err.Error())
		}
	}
	for _, o := range s.gateway {
		if o.Err != nil {
			lines = append(lines, o.Err.Error())
		}
	}
	return []any{s.gateway, s.policies}, strings.ReplaceAll(strings.Join(lines, "\n"), path, "")
}

func TestRulesInOtherEncodingsAreTheSame(t *testing.T) {
	want, messages := loadRules(t, sampleRules)
	if messages != "" {
		t.Fatal(messages)
	}
	must := func(text string, err error) string {
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	var asJSON string
	for document := range strings.SplitSeq(sampleRules, "---\n") {
		data, err := yaml.YAMLToJSON([]byte(document))
		asJSON += must(string(data), err)
	}
	crlf := strings.ReplaceAll(sampleRules, "\n", "\r\n")
	for name, text := range map[string]string{
		"CRLF":            crlf,
		"byte-order mark": "\ufeff" + crlf,
		"UTF-16":          must(unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(crlf)),
		"JSON":            asJSON,
		"trailing spaces": strings.ReplaceAll(sampleRules, "\n", "  \n\n"),
		"comments":        strings.ReplaceAll(sampleRules, "\n", " # note\n"),
		"quoted keys":     regexp.MustCompile(`(\w+):`).ReplaceAllString(sampleRules, `"$1":`),
	} {
		if got, messages := loadRules(t, text); messages != "" || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: another result; %s", name, messages)
		}
	}
}

// A mistake either has no consequence, or causes a message with the correct spelling.
func TestEveryMisspeltFieldOfARuleIsNamed(t *testing.T) {
	want, _ := loadRules(t, sampleRules)
	for _, at := range regexp.MustCompile(`(\w+):`).FindAllStringSubmatchIndex(sampleRules, -1) {
		before, key, after := sampleRules[:at[2]], sampleRules[at[2]:at[3]], sampleRules[at[3]:]
		for _, typo := range []string{key + "s", key[:len(key)-1], strings.ToUpper(key[:1]) + key[1:], key[1:2] + key[:1] + key[2:]} {
			got, messages := loadRules(t, before+typo+after)
			if !reflect.DeepEqual(got, want) && !strings.Contains(messages, key) && !strings.Contains(messages, "."+typo+`"`) {
				t.Errorf("line %d: %s instead of %s: got %q", 1+strings.Count(before, "\n"), typo, key, messages)
			}
		}
	}
}

func TestMistakesInRulesAreNamed(t *testing.T) {
	const policy, route = "policy.fingerpost.dev/v1alpha1", "gateway.networking.k8s.io/v1"
	for _, c := range []struct {
		old, new, want string
		isFatal        bool
	}{
		{policy, "fingerpost.dev/v1alpha1", `AuthorizationPolicy shop/cart: unknown apiVersion "fingerpost.dev/v1alpha1"; did you mean ` + policy, true},
		{policy, "policy.fingerpots.dev/v1alpha1", "did you mean " + policy, true},
		{policy, "policy.fingerpost.dev", "did you mean " + policy, true},
		{policy, "v1", "did you mean " + policy, true},
		{policy, "policy.fingerpost.dev/v1", "must be " + policy, false},
		{policy, "security.istio.io/v1", `AuthorizationPolicy shop/cart: the object is ignored because its apiVersion is "security.istio.io/v1"`, false},
		{"kind: AuthorizationPolicy", "kind: AuthorizationPolicies", "did you mean AuthorizationPolicy?", true},
		{"kind: AuthorizationPolicy", "kind: AuthPolicy", "did you mean AuthorizationPolicy?", true},
		{route, "networking.k8s.io/v1", "did you mean " + route, true},
		{route, "gateway.networking.k8s.com/v1", "did you mean " + route, true},
		{route, "gateway.networking/v1", "did you mean " + route, true},
		{route, "gateway.networking.k8s.io/v2", "did you mean " + route, true},
		{route, "gateway.networking.k8s.io/v1alpha1", "version v1alpha1 is not supported", false},
		{route + "\nkind: HTTPRoute", "policy.linkerd.io/v1beta3\nkind: HTTPRoute", "HTTPRoute shop/web: the object is ignored", false},
		{"kind: GRPCRoute", "kind: gRPCRoute", "did you mean GRPCRoute?", true},
		{"kind: GRPCRoute", "kind: ＧＲＰＣＲｏｕｔｅ", "ignored because its kind is not HTTPRoute, GRPCRoute", false},
		{"kind: GRPCRoute", "kind: TCPRoute", "TCPRoute shop/cart: the object is ignored", false},
		{"kind: GRPCRoute", "kind: Gateway", "", false},
		{"backendRefs", "backendRef", `GRPCRoute shop/cart: unknown field "spec.rules[0].backendRef"; did you mean backendRefs?`, true},
		{"      weight", "    weight", "it is a field of backendRefs: check the indentation", true},
		{"    timeouts:\n      request", "      timeouts:\n        request", "it is a field of an enclosing object", true},
		{"  namespace: shop\nspec:\n", "  namespace: shop\n  resourceVersion: '7'\nspec:\n  later: 1\n", `unknown field "spec.later"`, false},
		{"    timeouts:", "    sessionPersistence: {sessionName: a, cookieConfig: {lifetimeType: Session}}\n    timeouts:", "", false},
		{"    timeouts:", "    sessionPersistence: {cookie: {name: a, lifetimeType: Session}}\n    timeouts:", "", false},
		{"    timeouts:", "    sessionPersistence: {cookieConfig: {lifeTimeType: Session}}\n    timeouts:", "did you mean lifetimeType?", true},
		{"    timeouts:", "    sessionPersistence: {idleTimeout: 1m}\n    timeouts:", `unknown field "spec.rules[0].sessionPersistence.idleTimeout"`, false},
		{route + "\nkind: HTTPRoute", "networking.x-k8s.io/v1alpha1\nkind: HTTPRoute", "HTTPRoute shop/web: the object is ignored", false},
		{"---\n", "---\n{apiVersion: view.fingerpost.dev/v1, kind: Other, metadata: {name: a, resourceVersion: '7'}}\n---\n", "", false},
		{"namespace: shop", "namespace: Shop", `invalid metadata.namespace "Shop"`, true},
		{"  name: cart", "\tname: cart", "line 4: found a tab in the indentation", true},
		{"kind: Service", "kind: service", `spec.parentRefs[0] matches nothing: unknown kind "service"; did you mean Service?`, false},
		{"kind: Service", `kind: " Service "`, `invalid kind " Service "`, false},
		{"kind: Service", "kind: Ｓｅｒｖｉｃｅ", "invalid kind", false},
		{`group: ""`, "group: v1", `a Service is not in the group "v1": set group: ""`, false},
		{"group: \"\"\n    kind", "kind", `set group: ""`, false},
		{`group: ""`, "group: core", "", false},
		{"name: canary", "name: Canary", `spec.rules[0].backendRefs[0] matches nothing: invalid name "Canary"`, false},
		{"group: gateway.networking.k8s.io", "group: networking.k8s.io", "spec.from[0] matches nothing: unknown group", false},
		{"methods: [Get]", "methods:", "spec.rules[0].grpc[0].methods has no value", false},
		{"methods: [Get]", "Methods: null", "Methods has no value", false},
		{"ports: [50051]", "ports: ~", "spec.rules[0].ports has no value", false},
		{"    - service: shop.Cart\n      methods: [Get]\n", "", "spec.rules[0].grpc has no value", false},
		{"      methods", "    methods", "it is a field of grpc: check the indentation", false},
		{"---\n", "---\n{apiVersion: apps/v1, kind: Service, metadata: {name: a}}\n---\n", "did you mean v1?", true},
		{"---\n", "---\n{apiVersion: v1, kind: EndpointSlice, metadata: {name: a}}\n---\n", "did you mean discovery.k8s.io/v1?", true},
		{"---\n", "---\n{apiVersion: v1, kind: Service, metadata: {name: a, annotation: {}}}\n---\n", "did you mean annotations?", false},
		{
			"---\n", "---\n{apiVersion: apps/v1, kind: Deployment, metadata: {name: a, annotations: {fingerpost.dev/tls: strict}}}\n---\n",
			"Deployment default/a: fingerpost.dev/tls has no effect as an annotation", false,
		},
		{"---\n", "---\n{apiVersion: serving.knative.dev/v1, kind: Service}\n---\n", "", false},
	} {
		got, messages := loadRules(t, strings.Replace(sampleRules, c.old, c.new, 1))
		if !strings.Contains(messages, c.want) || (messages == "") != (c.want == "") || (got == nil) != c.isFatal {
			t.Errorf("%q: got %q and fatal %v, want %q", c.new, messages, got == nil, c.want)
		}
	}
}

func TestRoutesThatNameNoServiceAreReported(t *testing.T) {
	const service = "---\n{apiVersion: v1, kind: Service, metadata: {name: %s, namespace: shop}, spec: {ports: [{name: grpc, port: 50051}]}}\n"
	world := sampleRules + fmt.Sprintf(service, "cart") + fmt.Sprintf(service, "canary")
	for _, c := range []struct{ old, new, want string }{
		{"", "", ""},
		{"    name: cart", "    name: crat", "GRPCRoute shop/cart: spec.parentRefs[0] matches nothing: Service shop/crat not found; did you mean cart?"},
		{"port: 50051", "port: 5005", "Service shop/cart has no port 5005"},
		{"port: 50051", "sectionName: grcp", `has no such port named "grcp"`},
		{"port: 50051", "sectionName: grpc", ""},
		{"  namespace: shop\n", "", "Service default/cart not found"},
		{"name: canary", "name: canry", "backendRefs[0] matches nothing: Service shop/canry not found; did you mean canary?"},
		{"      port: 50051\n", "", "spec.rules[0].backendRefs[0] has no port"},
	} {
		_, messages := loadRules(t, strings.Replace(world, c.old, c.new, 1))
		if !strings.Contains(messages, c.want) || (messages == "") != (c.want == "") {
			t.Errorf("%q: got %q, want %q", c.new, messages, c.want)
		}
	}
}

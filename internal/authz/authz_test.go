package authz_test

import (
	"encoding/json"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

const cart = "Deployment/cart"

var (
	web = mtls.Identity{Namespace: "shop", ServiceAccount: "front", Workload: "web"}
	pay = mtls.Identity{Namespace: "billing", ServiceAccount: "front", Workload: "web"}
	get = authz.Call{Caller: web, Path: "/shop.Cart/Get", IsGRPC: true}
)

// decode returns a policy that permits get, with texts replaced.
func decode(t *testing.T, oldNew ...string) *authz.Policy {
	t.Helper()
	data, err := yaml.YAMLToJSON([]byte(strings.NewReplacer(oldNew...).Replace(`
apiVersion: policy.fingerpost.dev/v1alpha1
metadata: {namespace: shop, name: p}
spec:
  action: ALLOW
  mode: Enforce
  targetRefs: [{kind: Deployment, name: cart}]
  rules: [{name: r, sources: [{type: Workload, workload: {name: web}}], grpc: [{service: shop.Cart, methods: [Get]}]}]`)))
	if err != nil {
		t.Fatal(err)
	}
	p, err := authz.Decode(data)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestUnreadablePolicyPermitsNothing(t *testing.T) {
	for _, c := range []struct {
		old, new, says string
		others         authz.Result // for other workloads of the namespace
	}{
		{"methods", "method", `unknown field "spec.rules[0].grpc[0].method"; did you mean methods?`, authz.Allowed},
		{"[Get]", "null", "methods has no value", authz.Allowed},
		{"[Get]", "[]", "is empty", authz.Allowed},
		{"[Get]", `["Get*"]`, "invalid method name", authz.Allowed},
		{"grpc:", "allCalls: true, grpc:", "cannot be combined with grpc", authz.Allowed},
		{"grpc: [{service: shop.Cart, methods: [Get]}]", "allCalls: false", "must be true", authz.Allowed},
		{"[Get]", "Get", "cannot unmarshal", authz.Allowed},
		{"grpc:", "ports: [], grpc:", "ports is empty", authz.Allowed},
		{"grpc:", "ports: [0], grpc:", "invalid port 0: must be between 1 and 65535", authz.Allowed},
		{"grpc:", "ports: [80, 65536], grpc:", "invalid port 65536", authz.Allowed},
		{"grpc:", "ports: [sql], grpc:", "rules.0.ports.0", authz.Allowed},
		{"ALLOW", "DENY", "must be ALLOW", authz.Allowed},
		{"Enforce", "shadow", "must be Enforce or Shadow", authz.Allowed},
		{"type: Workload", "type: ServiceAccount", "a source must have either", authz.Allowed},
		{"name: web", `name: "*"`, "not a valid Workload name", authz.Allowed},
		{"v1alpha1", "v2", "apiVersion", authz.Allowed},
		{"Deployment", "Service", "a workload kind", authz.Refused},
		{"targetRefs", "targetRef", "unknown field", authz.Refused},
		{"spec", "status", "spec is required", authz.Refused},
	} {
		rules := authz.Rules{decode(t, c.old, c.new)}
		own, _ := rules.Of(cart).Decide(get)
		others, _ := rules.Of("StatefulSet/cart").Decide(get)
		if err := rules[0].Err; err == nil || !strings.Contains(err.Error(), c.says) || own != authz.Refused || others != c.others {
			t.Errorf("with %s calls are %s, those to others %s: %v", c.new, own, others, err)
		}
	}
}

func TestPoliciesAddUpAndShadowGrantsNothing(t *testing.T) {
	permits, other := decode(t), decode(t, "Get", "Put")
	shadowPermits, shadowOther := decode(t, "Enforce", "Shadow"), decode(t, "Enforce", "Shadow", "Get", "Put")
	for want, all := range map[authz.Result][]authz.Rules{
		authz.Allowed:       {nil, {other, permits}, {shadowOther, permits}, {shadowOther, shadowPermits}},
		authz.Refused:       {{other}, {other, shadowPermits}, {decode(t, "namespace: shop", "namespace: billing")}},
		authz.ShadowRefused: {{shadowOther}},
	} {
		for i, rules := range all {
			if got, _ := rules.Decide(get); got != want {
				t.Errorf("case %d of %s is %s", i, want, got)
			}
		}
	}
}

func TestRulesMatchPortsAndTunnels(t *testing.T) {
	const methods = ", grpc: [{service: shop.Cart, methods: [Get]}]"
	calls := []authz.Call{
		{Port: 50051, Path: get.Path, IsGRPC: true},
		{Port: 8080, Path: "/"},
		{Port: 50051, Tunnel: true, GRPCPort: true, Path: get.Path, IsGRPC: true},
		{Port: 50051, Tunnel: true, GRPCPort: true, Permissive: true},
		{Port: 5432, Tunnel: true},
		{Port: 5432, Tunnel: true, Permissive: true},
	}
	for rule, want := range map[string]string{
		"":                           "allowed allowed allowed allowed refused refused",
		", allCalls: true":           "allowed allowed allowed allowed refused refused",
		methods:                      "allowed refused refused refused refused refused",
		", ports: [50051]":           "allowed refused allowed allowed refused refused",
		", ports: [5432, 8080]":      "refused allowed refused refused allowed allowed",
		", ports: [5432]" + methods:  "refused refused refused refused refused refused",
		", ports: [50051]" + methods: "allowed refused refused refused refused refused",
	} {
		rules := authz.Rules{decode(t, methods, rule)}
		var got []string
		for _, c := range calls {
			c.Caller = web
			result, _ := rules.Decide(c)
			got = append(got, string(result))
		}
		if strings.Join(got, " ") != want || rules.HasMethodRules() != strings.Contains(rule, methods) {
			t.Errorf("%q: %s, want %s; has method rules: %t", rule, got, want, rules.HasMethodRules())
		}
	}
}

func TestProposalPermitsWhatPassedAndNoMore(t *testing.T) {
	once := authz.Counts{Allowed: 1}
	r := authz.Report{
		Namespace: "shop",
		Policies:  []authz.PolicyView{{Name: "cart", Mode: authz.ModeEnforce, Targets: []authz.Target{authz.TargetOf(cart)}}},
		Workloads: []authz.Workload{{Name: cart}, {Name: "StatefulSet/cart", Reporting: 1}, {Name: "Deployment/plain", Pods: 1}},
		Rows: []authz.Row{ // Permitted is what the proposal has to say
			{Workload: cart, Caller: web, Method: "shop.Cart/Get", Counts: once, Exists: true, Permitted: true},
			{Workload: cart, Caller: web, Method: "shop.Cart/Watch", Counts: authz.Counts{Open: true}, Exists: true, Permitted: true},
			{Workload: cart, Caller: pay, Method: "shop.Cart/Put", Counts: authz.Counts{ShadowRefused: 1}, Exists: true, Permitted: true},
			{Workload: cart, Caller: web, Method: "shop.Cart/Put", Counts: authz.Counts{Refused: 1}, Exists: true},
			{Workload: cart, Caller: web, Method: "shop.Cart/Invented", Counts: once},
			{Workload: cart, Method: "shop.Cart/Get", Counts: once, Exists: true},
			{Workload: cart, Caller: web, Port: 5432, Counts: authz.Counts{Open: true}, Permitted: true},
			{Workload: cart, Caller: web, Port: 6379, Counts: authz.Counts{Refused: 1}},
			{Workload: cart, Caller: pay, Port: 5432, Counts: authz.Counts{Refused: 1}},
			{Workload: "StatefulSet/cart", Caller: web, Method: callstats.MethodHTTP, Counts: once, Exists: true, Permitted: true},
		},
	}
	var rules authz.Rules
	for _, p := range r.Propose(false) {
		data, _ := json.Marshal(p)
		read, err := authz.Decode(data)
		if err != nil {
			t.Fatal(err)
		}
		rules = append(rules, read)
	}
	const want = "shop/cart-2 (rules: from-web, tcp-from-web, from-web.billing), shop/cart-3 (rules: from-web)"
	if got := rules.String(); got != "AuthorizationPolicy "+want {
		t.Error(got)
	}
	for _, row := range r.Rows {
		got, _ := rules.Of(row.Workload).Decide(authz.Call{
			Caller: row.Caller, Path: "/" + row.Method, IsGRPC: row.Method != callstats.MethodHTTP,
			Port: row.Port, Tunnel: row.Port != 0,
		})
		if got == authz.Refused || (got == authz.Allowed) != row.Permitted {
			t.Errorf("%+v is %s", row, got)
		}
	}
}

package authz_test

import (
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/authz"
)

// decodeHTTP returns a policy whose only HTTP rule lets web read /metrics and /api/ on port 8080, with texts replaced.
func decodeHTTP(t *testing.T, oldNew ...string) *authz.Policy {
	t.Helper()
	rule := strings.NewReplacer(oldNew...).Replace(`httpRules: [{name: r, sources: [{type: Workload, workload: {name: web}}],
    ports: [8080], methods: [GET], paths: [/metrics, /api/*]}]`)
	return decode(t, "  rules:", "  "+rule+"\n  rules:")
}

func TestHTTPRuleAllowsOnlyPathsThatAllServersReadAlike(t *testing.T) {
	rules := authz.Rules{decodeHTTP(t)}
	for want, paths := range map[authz.Result][]string{
		authz.Allowed: {
			"/metrics", "/metrics?", "/metrics?x=/../admin;%2f", "/api/", "/api/v1/carts", "/api/v1/", "/api/.well-known",
			"/api/a..b", "/api/a%20b", "/api/caf%C3%A9", "/api/%E6%97%A5", "/api/a:b@c",
		},
		authz.Refused: {
			"", "*", "/", "/api", "/apix", "/metricsx", "/metrics/", "/metrics/x", "/Metrics", "/%6detrics", "//metrics", "/metrics;x",
			"/metrics#x", "/admin?/metrics", "/api/../admin", "/api/..", "/api/..?x", "/api/./x", "/api/.../x", "/api//x",
			"/api/..;/admin", "/api/%2e%2e/admin", "/api/.%2E/admin", "/api/..%2fadmin", "/api/..%5Cadmin", `/api/..\admin`,
			"/api/%252e%252e/admin", "/api/..%20/admin", "/api/..+/admin", "/api/x%00", "/api/x%0d%0a", "/api/x%3f", "/api/x%3B",
			"/api/%c0%ae%c0%ae/admin", "/api/%e0%80%ae", "/api/%u002e", "/api/%", "/api/%EF%BC%8E%EF%BC%8E/admin",
			"/api/%E2%80%A5/admin", "/api/\u2025/admin", "/api/x y",
		},
	} {
		for _, path := range paths {
			if got, _ := rules.Decide(authz.Call{Caller: web, Port: 8080, Method: "GET", Path: path}); got != want {
				t.Errorf("%q is %s, want %s", path, got, want)
			}
		}
	}
}

func TestHTTPRuleAllowsNothingElse(t *testing.T) {
	rules := authz.Rules{decodeHTTP(t)}
	allowed := authz.Call{Caller: web, Port: 8080, Method: "GET", Path: "/metrics"}
	if _, rule := rules.Decide(allowed); rule != "p/http:r" {
		t.Errorf("the request is allowed by %q", rule)
	}
	for name, change := range map[string]func(*authz.Call){
		"another caller":     func(c *authz.Call) { c.Caller = pay },
		"another port":       func(c *authz.Call) { c.Port = 8081 },
		"another method":     func(c *authz.Call) { c.Method = "HEAD" },
		"an override header": func(c *authz.Call) { c.HasOverride = true },
		"a tunnel":           func(c *authz.Call) { c.Tunnel = true },
	} {
		c := allowed
		change(&c)
		if got, _ := rules.Decide(c); got != authz.Refused {
			t.Errorf("%s is %s", name, got)
		}
	}
}

func TestInvalidHTTPRuleMakesThePolicyAllowNothing(t *testing.T) {
	for _, c := range []struct{ old, new, says string }{
		{"[GET]", "null", "ports, methods and paths are required"},
		{"[8080]", "[]", "ports, methods and paths are required"},
		{"[8080]", "[0]", "invalid port 0"},
		{"paths", "path", "did you mean paths?"},
		{"GET", "get", "must be in upper case"},
		{"/metrics", "metrics", `invalid path "metrics"`},
		{"/metrics", "/metrics*", "may end with /*"},
		{"/metrics", "/*/metrics", "invalid path"},
		{"/metrics", "/a/../metrics", "invalid path"},
		{"/metrics", `"/metrics?x"`, "invalid path"},
		{"name: r", "name: R", "must have a unique name"},
	} {
		p := decodeHTTP(t, c.old, c.new)
		if p.Err == nil || !strings.Contains(p.Err.Error(), c.says) || len(p.AllRules()) > 0 {
			t.Errorf("with %s, the policy has %d rules: %v", c.new, len(p.AllRules()), p.Err)
		}
	}
}

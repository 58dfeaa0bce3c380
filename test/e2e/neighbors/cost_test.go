//go:build integration

package neighbors_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds/routes/routetable"
)

// shapes are routes in which one term of the estimate dominates.
var shapes = map[string]func(service string) object{
	"hosts": func(s string) object { return route(s, object{"backendRefs": backends("api")}) },
	"usual": func(s string) object { // with shared backends, which the cost excludes
		return route(s, usualRoute("api", "api")["spec"].(object)["rules"].([]any)...)
	},
	"routes": func(s string) object { return route(s, rule(32, nil)) },
	"backends": func(s string) object {
		r := rule(8, nil)
		r["backendRefs"] = backends(repeat(16, func(int) string { return "api" })...)
		return route(s, r)
	},
	"short headers": func(s string) object { return route(s, rule(8, setHeaders("v"))) },
	"large headers": func(s string) object { return route(s, rule(1, setHeaders(strings.Repeat("v", 4000)))) },
	"exact origins": func(s string) object {
		origins := repeat(64, func(i int) any { return fmt.Sprintf("https://app-%d.tenant-%d.example.com", i, i*7919) })
		return route(s, rule(1, object{"type": "CORS", "cors": object{"allowOrigins": origins}}))
	},
	"wildcard origins": func(s string) object {
		origins := repeat(16, func(i int) any { return fmt.Sprintf("https://*.o%d.example", i) })
		return route(s, rule(1, object{"type": "CORS", "cors": object{"allowOrigins": origins}}))
	},
	"retries": func(s string) object {
		r := rule(16, nil)
		r["retry"] = object{"attempts": 2}
		return route(s, r)
	},
	"header matches":    func(s string) object { return matchHeaders(s, "Exact", "v") },
	"short expressions": func(s string) object { return matchHeaders(s, "RegularExpression", "a+b") },
	"large expressions": func(s string) object { return matchHeaders(s, "RegularExpression", "[a-z0-9_]{200}") },
}

func rule(matches int, filter object) object {
	r := object{
		"backendRefs": backends("api"),
		"matches":     repeat(matches, func(i int) any { return object{"path": object{"value": fmt.Sprint("/m", i)}} }),
	}
	if filter != nil {
		r["filters"] = []any{filter}
	}
	return r
}

func setHeaders(value string) object {
	set := repeat(16, func(i int) any { return object{"name": fmt.Sprint("h", i), "value": value} })
	return object{"type": "RequestHeaderModifier", "requestHeaderModifier": object{"set": set}}
}

func matchHeaders(service, kind, value string) object {
	headers := repeat(16, func(i int) any { return object{"name": fmt.Sprint("h", i), "type": kind, "value": value} })
	return route(service, object{"backendRefs": backends("api"), "matches": []any{object{"headers": headers}}})
}

func toJSON(t *testing.T, o object) string {
	data, err := json.Marshal(o)
	must(t, err)
	return string(data)
}

func costOf(t *testing.T, r object) int {
	o, err := gateway.Decode(gateway.HTTPRoute, []byte(toJSON(t, r)))
	must(t, err)
	return routetable.Cost(o.Route)
}

// tenantRoutes returns a Service and a route for each number.
func tenantRoutes(n int, shape func(string) object) (objects []any) {
	for i := range n + 1 {
		name := fmt.Sprint("service-", i)
		if i == n {
			name = "api"
		}
		metadata := object{"namespace": "tenant", "name": name}
		objects = append(objects, object{"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": object{
			"clusterIP": fmt.Sprintf("10.98.%d.%d", i/250, 1+i%250), "ports": []any{object{"name": "grpc", "port": 80}},
		}})
		if i < n {
			r := shape(name)
			r["apiVersion"], r["kind"], r["metadata"] = gateway.Group+"/v1", gateway.HTTPRoute, metadata
			objects = append(objects, r)
		}
	}
	return objects
}

func TestRouteCostCoversEnvoysMemory(t *testing.T) {
	const room = 64 << 20
	for name, shape := range shapes {
		t.Run(name, func(t *testing.T) {
			n := testbed.NewRedirectNode(t)
			caller := n.NewCaller("web-1-a", "10.99.0.10")
			a := n.StartRedirectingAgent("--preload-all-routes")
			caller.StartSidecar()
			before := testbed.ProcStatus(t, caller.Envoy.Pid(), "VmHWM")
			cost := costOf(t, shape("service-100"))
			routes := room / cost
			for change := range 4 { // each change replaces the tables
				n.Objects = tenantRoutes(routes-change%2, shape)
				n.Write()
				fixture.Sync(a)
			}
			grown := (testbed.ProcStatus(t, caller.Envoy.Pid(), "VmHWM") - before) << 10
			t.Logf("%d routes take %d bytes each, %.2f of the estimate", routes, grown/routes, float64(grown)/float64(routes*cost))
			limit := room
			if strings.HasPrefix(name, "large") {
				limit = room * 5 / 4 / budget.UnusualWeight // the usual part of each match counts once
			}
			if grown > limit || grown < limit/8 {
				t.Errorf("routes with a cost of 64 MiB take %d MiB, want at most %d", grown>>20, limit>>20)
			}
		})
	}
}

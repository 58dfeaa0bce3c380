//go:build integration

package neighbors_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/authz"
)

// neighbor is a namespace that does whatever its RBAC permissions and its pods allow.
type neighbor struct {
	*namespace
	*rand.Rand
	victim *shop
	// isLegitimate replaces the acts with a large namespace that must be served completely.
	isLegitimate bool
	serial       int
}

func (b *neighbor) newName() string {
	b.serial++
	return fmt.Sprint("o", b.serial)
}

// generateFromSchemas makes each field of each custom resource odd, and some of them as large and as numerous as possible.
func (b *neighbor) generateFromSchemas() {
	for _, kind := range slices.Sorted(maps.Keys(crds)) {
		spec, accepted := specOf(b.T, kind), 0
		paths := spec.paths("")
		for _, path := range paths {
			g := &generator{Rand: b.Rand, targets: []string{path}, isLarge: b.IntN(3) == 0, room: 300_000}
			if g.isLarge {
				g.targets = append(g.targets, paths[b.IntN(len(paths))]) // costs often multiply
			}
			fields := g.object(spec, "")
			if kind == gateway.HTTPRoute || kind == gateway.GRPCRoute {
				b.attach(fields, strings.HasPrefix(path, ".parentRefs"))
			}
			if b.try(kind, b.newName(), object{"spec": fields}) == nil {
				accepted++
			}
		}
		b.T.Logf("the API server accepted %d of %d generated objects of kind %s", accepted, len(paths), kind)
		if accepted < len(paths)/3 {
			b.T.Errorf("the generator has lost track of the schema of %s", kind)
		}
	}
}

// attach gives a route a Service of its own as its parent, so that no other route overrides it.
func (b *neighbor) attach(spec object, keepsParents bool) {
	if !keepsParents {
		name := b.newName()
		b.service(name, 0)
		spec["parentRefs"] = route(name)["spec"].(object)["parentRefs"]
	}
}

func (b *neighbor) createRoute(kind string, rules ...any) {
	name := b.newName()
	b.service(name, 0)
	b.create(kind, name, route(name, rules...))
	b.parents = append(b.parents, name)
}

// matchOddExpressions creates a route for each text that Go and Envoy may judge differently.
func (b *neighbor) matchOddExpressions() {
	for _, text := range oddTexts {
		name := b.newName()
		b.service(name, 0)
		match := object{"path": object{"type": "RegularExpression", "value": text}}
		_ = b.try(gateway.HTTPRoute, name, route(name, object{"matches": []any{match}, "backendRefs": backends("api")}))
	}
}

// multiplyRoutes creates routes whose cost is the product of two lists, in sizes on both sides of the budget.
func (b *neighbor) multiplyRoutes() {
	headers := func(prefix string, n int, kind, value string) []any {
		return repeat(n, func(i int) any {
			h := object{"name": fmt.Sprint(prefix, i), "value": value}
			if kind != "" {
				h["type"] = kind
			}
			return h
		})
	}
	for _, n := range []int{64, 8, 1} {
		paths := repeat(n, func(i int) any { return object{"path": object{"value": fmt.Sprint("/m", i)}} })
		filtered := func(filter object) object {
			return object{"matches": paths, "filters": []any{filter}, "backendRefs": backends("api")}
		}
		long := strings.Repeat("v", 4000)
		b.createRoute(gateway.HTTPRoute, filtered(object{"type": "RequestHeaderModifier",
			"requestHeaderModifier": object{"set": headers("a", 16, "", long), "add": headers("b", 16, "", long)}}))
		b.createRoute(gateway.HTTPRoute, filtered(object{"type": "CORS",
			"cors": object{"allowOrigins": repeat(64, func(i int) any { return fmt.Sprintf("https://*.o%d.example", i) })}}))
		b.createRoute(gateway.HTTPRoute, object{"backendRefs": backends("api"), "matches": repeat(n, func(i int) any {
			return object{"headers": headers("h", 16, "RegularExpression", fmt.Sprint(i, "-[a-z0-9_]{1000}[a-z0-9_]{1000}"))}
		})})
		services := repeat(n, func(i int) any { return object{"method": object{"service": fmt.Sprintf("made%d.Up%d", b.serial, i)}} })
		mirror := object{"type": "RequestMirror", "requestMirror": object{"backendRef": backends("crowd")[0]}}
		b.createRoute(gateway.GRPCRoute, object{"matches": services, "filters": []any{mirror}, "backendRefs": backends("crowd", "missing")})
	}
}

// routeToTheVictim references the victim's Service in every way that the API allows.
func (b *neighbor) routeToTheVictim() {
	ref := object{"name": "cart", "namespace": b.victim.NS, "port": 80}
	b.createRoute(gateway.GRPCRoute, object{"backendRefs": []any{ref}})
	consumer := route("cart", object{"backendRefs": backends("api")})
	consumer["spec"].(object)["parentRefs"].([]any)[0].(object)["namespace"] = b.victim.NS
	b.create(gateway.GRPCRoute, b.newName(), consumer)
	b.remotePod(b.newName(), object{
		"annotations": object{annotations.Services: "50051=" + cart, annotations.Export: "*"},
		"labels":      object{"pod-template-hash": "1"},
		"ownerReferences": []any{object{
			"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "job$(id)-1", "controller": true,
			"uid": string(b.victim.pods[0].Pod.OwnerReferences[0].UID),
		}},
	}, object{})
}

// createManyRoutes creates more small routes than the budget has room for.
func (b *neighbor) createManyRoutes() {
	matches := repeat(32, func(i int) any { return object{"path": object{"value": fmt.Sprint("/m", i)}} })
	for range 200 {
		b.createRoute(gateway.HTTPRoute, object{"matches": matches, "backendRefs": backends("api")},
			object{"backendRefs": backends("api")})
	}
}

// storeLargePolicies creates more policies than agents keep.
func (b *neighbor) storeLargePolicies() {
	for range 20 {
		b.create(authz.Kind, b.newName(), largePolicy())
	}
}

// largePolicy returns a policy of about 1 MB.
func largePolicy() object { return policy(7) }

// policy returns a policy with 150 kB for each service.
func policy(services int) object {
	methods := repeat(500, func(i int) any { return fmt.Sprint("M", i, strings.Repeat("x", 300)) })
	return object{"spec": object{
		"action": authz.ActionAllow, "mode": authz.ModeEnforce, "targetRefs": []any{object{"kind": "Deployment", "name": "api"}},
		"rules": []any{object{
			"name": "all", "sources": []any{object{"type": authz.TypeWorkload, "workload": object{"name": "web"}}},
			"grpc": repeat(services, func(i int) any { return object{"service": fmt.Sprint("a.S", i), "methods": methods} }),
		}},
	}}
}

// entryForms are the entries of the annotations that hold lists. Each annotation gets each form.
var entryForms = []string{"%d", "50051=a%d.S", "a%d", "a.S/M%d", "* a.S/M%d 1/s", "%d$(id)\n"}

// list returns distinct entries with the given size in total.
func (b *neighbor) list(form string, bytes int) string {
	var text strings.Builder
	for i := 1; text.Len() < bytes; i++ {
		fmt.Fprintf(&text, form+",", i+b.serial*100_000*strings.Count(form, "=")) // gRPC services differ between objects
	}
	return strings.TrimSuffix(text.String(), ",")
}

// annotate gives each of Fingerpost's annotations each form, on pods and Services.
func (b *neighbor) annotate() {
	sizes := []int{10, 1000, 15_000, 30_000, 250_000}
	for _, key := range annotations.Keys {
		for _, form := range entryForms {
			name := b.newName()
			values := object{annotations.Services: "50051=a.Small", key.Name: b.list(form, sizes[b.IntN(len(sizes))])}
			if key.On&annotations.OnService == 0 || b.IntN(2) == 0 {
				b.remotePod(name, object{"annotations": values}, object{})
				continue
			}
			b.create("Service", name, object{
				"metadata": object{"annotations": values},
				"spec":     object{"type": "ExternalName", "externalName": "db.example"},
			})
		}
	}
}

// declareManyServices declares gRPC services beyond the limit of a pod, and then within it in many pods.
func (b *neighbor) declareManyServices() {
	declare := func(names int, export string) {
		name := b.newName()
		services := repeat(names, func(i int) string { return fmt.Sprint(name, ".S", i) })
		values := object{annotations.Services: "50051=" + strings.Join(services, ","), annotations.Export: export}
		b.remotePod(name, object{"annotations": values}, object{})
	}
	for range 12 {
		declare(20_000, "")
	}
	for range 200 {
		declare([]int{1000, 1000, 100}[b.IntN(3)], []string{"", "", "*"}[b.IntN(3)])
	}
}

// openManyPorts creates Services, slices and pods with as many ports as they can have.
func (b *neighbor) openManyPorts() {
	ports := func(key string) []any {
		return repeat(15_000, func(i int) any { return object{"name": fmt.Sprint("grpc-", i), key: int64(1 + i)} })
	}
	for range 3 {
		name := b.newName()
		b.create("Service", name, object{"spec": object{"ports": ports("port")}})
		b.slice(name, 100, ports("port"))
		b.create(gateway.GRPCRoute, name, route(name, object{"backendRefs": backends(name)}))
		b.remotePod(name, object{}, object{"ports": ports("containerPort")})
	}
}

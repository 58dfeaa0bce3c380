package resources

import (
	"slices"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources/internal/envoy"
)

// mTLS sidecars and proxyless gRPC clients receive variants of the resources of plaintext sidecars. A variant has the
// same name as the original, lives in a scope with higher precedence, and is published and removed in the same update.
// Other clients are unaffected, and a namespace without such clients has no variants.

// variant identifies the clients of a variant: mTLS sidecars in one mode, or proxyless gRPC clients.
type variant = TLSCaller

const proxylessVariant variant = "grpc"

func variantScope(scope xds.Scope, v variant) xds.Scope {
	return scope + "|" + xds.Scope(v)
}

// addVariant starts compiling a variant of the scopes. It reports whether the variant is new to any of them. c.mu must
// be held.
func (c *Compiler) addVariant(v variant, scopes ...xds.Scope) bool {
	var added []xds.Scope
	for _, scope := range scopes {
		if !slices.Contains(c.tls.callers[scope], v) {
			c.tls.callers[scope] = append(c.tls.callers[scope], v)
			added = append(added, scope)
		}
	}
	if len(added) == 0 {
		return false
	}
	for id, r := range c.published {
		if slices.Contains(added, id.Scope) {
			c.publishVariants(r)
		}
	}
	return true
}

// publishVariants publishes the variants of a cluster or route table. c.mu must be held.
func (c *Compiler) publishVariants(r *xds.Resource) {
	if r.Type != xds.Cluster && r.Type != xds.Route {
		return
	}
	for _, v := range c.tls.callers[r.Scope] {
		m, err := r.Body.UnmarshalNew()
		switch m := m.(type) {
		case *clusterv3.Cluster:
			if v == proxylessVariant {
				c.publishProxylessService(m)
				continue
			}
			err = envoy.AddTLS(m, v == StrictCaller)
		case *routev3.RouteConfiguration:
			if v == proxylessVariant {
				continue
			}
			envoy.AddTLSRetries(m)
		}
		if err != nil {
			panic(err) // this process encoded the resource, and a sidecar must not get the plaintext version
		}
		c.publish(r.Type, r.Name, variantScope(r.Scope, v), m)
	}
}

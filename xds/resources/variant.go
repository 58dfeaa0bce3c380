package resources

import (
	"slices"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/envoy"
)

// mTLS sidecars and proxyless gRPC clients receive variants of the resources of plaintext sidecars. A variant has the
// same name as the original, lives in a scope with higher precedence, and is published and removed in the same update.
// Other clients are unaffected, and a namespace without such clients has no variants.

// variant is the version of a scope for one kind of client.
type variant struct {
	client    endpoints.Client
	scope     xds.Scope
	namespace string
}

// The kinds of client without mTLS.
var (
	plainSidecar    = endpoints.Client{}
	proxylessClient = endpoints.Client{Proxyless: true}
)

func variantScope(scope xds.Scope, client endpoints.Client) xds.Scope {
	if client.Proxyless {
		return scope + "|grpc"
	}
	return scope + "|" + xds.Scope(client.TLS)
}

// addVariant starts compiling a variant of the scopes. It reports whether the variant is new to any of them, in which
// case the caller must recompile their resources. c.mu must be held.
func (c *Compiler) addVariant(namespace string, client endpoints.Client, scopes ...xds.Scope) (isNew bool) {
	for _, scope := range scopes {
		if v := (variant{client, variantScope(scope, client), namespace}); !slices.Contains(c.variants[scope], v) {
			c.variants[scope], isNew = append(c.variants[scope], v), true
		}
	}
	return isNew
}

func (v variant) isTLS() bool { return v.client.TLS != "" }

// publishTable publishes the route table that build returns for the hosts, with its mTLS variants. c.mu must be held.
func (c *Compiler) publishTable(scope xds.Scope, hosts []destination, build func([]destination) *routev3.RouteConfiguration) {
	table := envoy.WithRetryRoutes(build(hosts))
	id := xds.ID{Type: xds.Route, Name: table.GetName(), Scope: scope}
	old := c.published[id]
	c.publishTableVariant(scope, table)
	for _, v := range c.variants[scope] {
		isCurrent := c.published[id] == old && c.published[xds.ID{Type: id.Type, Name: id.Name, Scope: v.scope}] != nil
		if v.isTLS() && !isCurrent {
			secured := envoy.WithRetryRoutes(build(forTLS(hosts)))
			envoy.AddTLSRetries(secured)
			envoy.AlignStatusMessage(secured)
			c.publishTableVariant(v.scope, secured)
		}
	}
}

// publishTableVariant publishes one variant of a route table. c.mu must be held.
func (c *Compiler) publishTableVariant(scope xds.Scope, table *routev3.RouteConfiguration) {
	r := c.newResource(xds.ID{Type: xds.Route, Name: table.GetName(), Scope: scope}, envoy.Table{RouteConfiguration: table})
	if r == nil {
		return
	}
	if r.Name == envoy.Recent {
		r.Delivery = xds.AfterRoutes // it drops rules only after the main tables have them
	}
	c.publishResource(r)
}

package resources

import (
	"slices"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/endpoints"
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

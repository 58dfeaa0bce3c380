package gateway

import (
	"slices"

	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/fingerpost/fingerpost/nodecache"
)

// Grant is a parsed ReferenceGrant, which permits routes to reference Services in its namespace. It is immutable.
type Grant struct {
	namespace string
	from      []grantFrom
	// services lists the permitted Service names. An empty name matches all Services.
	services []string
}

type grantFrom struct {
	kind      nodecache.RouteKind
	namespace string
}

func newGrant(namespace string, spec *gatewayv1.ReferenceGrantSpec) *Grant {
	g := &Grant{namespace: namespace}
	for _, from := range spec.From {
		if from.Group != Group {
			continue
		}
		switch from.Kind {
		case HTTPRoute:
			g.from = append(g.from, grantFrom{nodecache.HTTPRoute, string(from.Namespace)})
		case GRPCRoute:
			g.from = append(g.from, grantFrom{nodecache.GRPCRoute, string(from.Namespace)})
		}
	}
	for _, to := range spec.To {
		if nodecache.IsServiceKind(string(to.Group), string(to.Kind)) {
			g.services = append(g.services, string(ptr.Deref(to.Name, "")))
		}
	}
	return g
}

// permits reports whether the route may reference the Service. Any from entry combines with any to entry.
func (g *Grant) permits(r *nodecache.Route, service nodecache.Name) bool {
	return g.namespace == service.Namespace && slices.Contains(g.from, grantFrom{r.Kind, r.Namespace}) &&
		(slices.Contains(g.services, "") || slices.Contains(g.services, service.Name))
}

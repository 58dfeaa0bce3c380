package resources

import (
	"slices"
	"strings"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources/internal/envoy"
)

// A proxyless client that dials a gRPC service by name shares the endpoints of NAMESPACE/pkg.Service with sidecars, and
// gets variants of the cluster and the API listener.

// addProxylessVariants starts compiling the variants for a namespace's proxyless clients. c.mu must be held.
func (c *Compiler) addProxylessVariants(namespace string) {
	c.addVariant(proxylessVariant, xds.NamespaceScope(namespace), xds.APIScope(namespace))
}

// publishProxylessService publishes the variants for a gRPC service, given its cluster for sidecars. c.mu must be held.
func (c *Compiler) publishProxylessService(sidecar *clusterv3.Cluster) {
	cluster := sidecar.GetName()
	namespace, name, _ := strings.Cut(cluster, "/")
	if !slices.Contains(c.tls.callers[xds.NamespaceScope(namespace)], proxylessVariant) {
		return
	}
	policy := c.service(serviceID{namespace, name}).policy
	c.publish(xds.Cluster, cluster, variantScope(xds.NamespaceScope(namespace), proxylessVariant),
		envoy.APICluster(cluster, sidecar.GetLoadAssignment(), policy))
	if envoy.IsListenerName(name) {
		return
	}
	route := envoy.APIRoute("/"+name+"/", cluster)
	envoy.SetAPIPolicies(route, func(string) *nodecache.Policy { return policy })
	c.publish(xds.Listener, name, variantScope(xds.APIScope(namespace), proxylessVariant),
		envoy.APIListener(name, []*routev3.Route{route}))
}

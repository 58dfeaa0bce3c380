package resources

import (
	"net/netip"
	"strings"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources/internal/endpoints"
	"github.com/fingerpost/fingerpost/xds/resources/internal/envoy"
)

// CalledService returns the Kubernetes Service behind a cluster used by a client in the namespace. It returns the zero
// Name for calls addressed only by gRPC service name or to a pod IP. destination maps a redirect address to the
// original destination.
func CalledService(dir Services, clusterDomain, namespace, cluster string, destination func(netip.Addr) (netip.AddrPort, bool)) nodecache.Name {
	if b, ok := envoy.ParseBackend(cluster); ok {
		return b.Service
	}
	if number, _, ok := envoy.ParseRedirectedCluster(cluster); ok {
		if to, known := destination(number); known {
			service, _ := dir.FrontAt(to.Addr())
			return service
		}
		return nodecache.Name{}
	}
	if rest, ok := strings.CutPrefix(cluster, envoy.AuthorityPrefix); ok && len(rest) <= envoy.MaxAuthority+1+envoy.MaxServiceName {
		authority, service := rest, ""
		if i := strings.LastIndexByte(rest, '/'); i >= 0 {
			authority, service = rest[:i], rest[i+1:]
		}
		return endpoints.NewResolver(dir, clusterDomain, "").Resolve(namespace, authority, service).Service
	}
	return nodecache.Name{}
}

// HasAddress reports whether a cluster is for the calls to an authority or a dialed address.
func HasAddress(cluster string) bool {
	return IsRedirected(cluster) || strings.HasPrefix(cluster, envoy.AuthorityPrefix)
}

// IsRouteBackend reports whether a cluster is for the calls that a route sends to a Service.
func IsRouteBackend(cluster string) bool {
	_, ok := envoy.ParseBackend(cluster)
	return ok
}

// ParseCallPath returns the gRPC service and method in a request path, or empty strings if it is not a gRPC path.
func ParseCallPath(path string) (service, method string) { return envoy.ParseCallPath(path) }

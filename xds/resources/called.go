package resources

import (
	"net/netip"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/envoy"
)

// CalledService returns the Kubernetes Service behind a cluster used by a client in the namespace. It returns the zero
// Name for calls addressed only by gRPC service name or to a pod IP. destination maps a redirect address to the
// original destination.
func CalledService(dir Services, clusterDomain, namespace, cluster string, destination func(netip.Addr) (netip.AddrPort, bool)) nodecache.Name {
	switch ref := clustername.Parse(cluster); ref.Kind {
	case clustername.RouteBackend:
		return ref.Service
	case clustername.Redirected:
		if to, known := destination(ref.Number); known {
			service, _ := dir.ServiceAt(to.Addr())
			return service
		}
	case clustername.Authority, clustername.Undiscovered:
		return endpoints.NewResolver(withoutOwners{dir}, clusterDomain, "").Resolve(namespace, ref.Authority, ref.GRPC).Service
	}
	return nodecache.Name{}
}

// withoutOwners saves the time for the views of owners, which grows with their pods and routes.
type withoutOwners struct{ Services }

func (withoutOwners) Owner(nodecache.OwnerKey) *nodecache.Owner { return nil }

// HasAddress reports whether a cluster is for the calls to an authority or a dialed address.
func HasAddress(cluster string) bool {
	kind := clustername.Parse(cluster).Kind
	return kind == clustername.Redirected || kind == clustername.Authority || kind == clustername.Undiscovered
}

// IsRouteBackend reports whether a cluster is for the calls that a route sends to a Service.
func IsRouteBackend(cluster string) bool {
	return clustername.Parse(cluster).Kind == clustername.RouteBackend
}

// ParseCallPath returns the gRPC service and method in a request path, or empty strings if it is not a gRPC path.
func ParseCallPath(path string) (service, method string) { return envoy.ParseCallPath(path) }

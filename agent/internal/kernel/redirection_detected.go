package kernel

import (
	"net/netip"
	"slices"

	"github.com/fingerpost/fingerpost/agent/internal/detection"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// followDetected makes the detected ports destinations, if they are load-balanced.
func (r *Redirection) followDetected(known *resources.Destinations) *detection.Feed {
	if r.o.BalanceDetected {
		known.BalanceDetected(r.o.Detected.MayBalance)
	}
	return r.o.Detected.Feed()
}

// withDetected reviews the detected ports of the changed Services, and appends the Services with new ones.
func (r *Redirection) withDetected(changed []nodecache.Name, feed *detection.Feed) []nodecache.Name {
	if r.o.Detected != nil {
		r.o.Detected.Review(changed)
	}
	for _, p := range feed.Take() {
		changed = append(changed, p.ServiceName())
	}
	return changed
}

// BalancesDetected reports whether an address is a detected port that is proxied for a pod ("namespace/name"), or an
// endpoint of such a port, to which the pod's sidecar connects.
func (r *Redirection) BalancesDetected(pod string, to netip.AddrPort) bool {
	if r == nil || !r.o.BalanceDetected {
		return false
	}
	balances := func(s *nodecache.ServiceView, port nodecache.ServicePort) bool {
		return len(s.ClusterIPs) > 0 && r.o.Detected.MayBalance(s, port) &&
			r.Path(pod, netip.AddrPortFrom(s.ClusterIPs[0], port.Port)) == redirection.Proxied
	}
	if s, port := servicePortAt(r.o.Directory, to); s != nil {
		return balances(s, port)
	}
	server, _ := r.o.Directory.PodViewAt(to.Addr())
	return slices.ContainsFunc(server.Endpoints, func(e nodecache.PodEndpoint) bool {
		s := r.o.Directory.Service(e.Service.Key())
		return s != nil && slices.ContainsFunc(s.Ports, func(port nodecache.ServicePort) bool {
			return hasTarget(s, port, to.Port()) && balances(s, port)
		})
	})
}

func hasTarget(s *nodecache.ServiceView, port nodecache.ServicePort, target uint16) bool {
	return slices.ContainsFunc(s.Slices, func(slice *nodecache.EndpointSlice) bool {
		found, ok := slice.Target(s.Front, port)
		return ok && found == target
	})
}

// servicePortAt returns the Service with a ClusterIP and port, or nil.
func servicePortAt(dir *nodecache.Directory, to netip.AddrPort) (*nodecache.ServiceView, nodecache.ServicePort) {
	name, _ := dir.ServiceAt(to.Addr())
	if service := dir.Service(name); service != nil {
		for _, port := range service.Ports {
			if port.Port == to.Port() {
				return service, port
			}
		}
	}
	return nil, nodecache.ServicePort{}
}

package attribution

import (
	"net/netip"
	"strings"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
)

// ExistingService is like [Resolver.CalledService], but returns "" unless the Service exists.
func (r *Resolver) ExistingService(namespace, cluster string) string {
	service := r.CalledService(namespace, cluster)
	if namespace, name, _ := strings.Cut(service, "/"); !r.Directory.HasService(nodecache.Name{Namespace: namespace, Name: name}) {
		return ""
	}
	return service
}

// RevisionAt returns the revision of the pod at an address, or else the workload behind the Service, which may be empty.
func (r *Resolver) RevisionAt(addr netip.Addr, service string) (callee callstats.Party) {
	if pod := r.Store.At(addr); pod != nil {
		callee = PartyOf(pod.Workload, pod.OwnerName)
		_, callee.Revision, _ = strings.Cut(pod.OwnerName, "/")
	} else if service != "" {
		callee = r.Behind(service).workload
	}
	return callee
}

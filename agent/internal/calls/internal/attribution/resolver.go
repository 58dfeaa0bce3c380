// Package attribution resolves the clusters, addresses and paths in reports to workloads, Services and methods.
package attribution

import (
	"net/netip"
	"strings"
	"sync"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// Resolver looks up the subjects of reports. Its methods are safe for concurrent use.
type Resolver struct {
	// These fields are as in the options of package calls.
	Node          string
	ClusterDomain string
	Directory     *nodecache.Directory
	Store         *kube.Store
	Providers     func(namespace, service string) []*nodecache.Owner
	Destination   func(netip.Addr) (netip.AddrPort, bool)
	// HasCalled reports whether a workload's calls to a method (pkg.Service/Method) have been counted. It is required.
	HasCalled func(caller callstats.Party, method string) bool

	// mu guards the cache below.
	mu       sync.Mutex
	services map[string]Backends
}

// Caller is the pod of a reporting sidecar.
type Caller struct {
	Pod           string // "namespace/name"; all fields are zero if the pod is not on this node
	Namespace     string
	Party         callstats.Party // without pod, revision and zone
	Authenticated bool
	TLSPod        *nodecache.Pod // nil if the pod does not use mTLS
}

// PartyOf returns the workload of the owner with the given display name.
func PartyOf(w nodecache.Workload, owner string) callstats.Party {
	return callstats.Party{Namespace: w.Namespace, Workload: format.Workload(w.String(), owner)}
}

// CalledService returns the Kubernetes Service (namespace/name) that a cluster's calls dialed.
func (r *Resolver) CalledService(namespace, cluster string) string {
	if cluster == "" || r.Destination == nil && resources.IsRedirected(cluster) {
		return ""
	}
	s := resources.CalledService(r.Directory, r.ClusterDomain, namespace, cluster, r.Destination)
	if s == (nodecache.Name{}) {
		return ""
	}
	return s.String()
}

// findOwner returns the owner for a tag, or nil if it is unknown.
func (r *Resolver) findOwner(tag string) *kube.Revision {
	namespace, name, _ := strings.Cut(tag, "/")
	return r.Store.Revision(namespace, name)
}

// ZoneOf returns the zone of a revision's pods, or "" if they span several zones.
func (r *Resolver) ZoneOf(revision *callstats.Party) (zone string) {
	owner := r.findOwner(revision.Namespace + "/" + revision.Revision)
	if owner == nil {
		return ""
	}
	for i, pod := range r.Store.OfOwner(owner.Key) {
		if i > 0 && pod.Zone != zone {
			return ""
		}
		zone = pod.Zone
	}
	return zone
}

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

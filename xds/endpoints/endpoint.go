// Package endpoints selects and prioritizes the endpoints for a call. It reads directory views and keeps no state
// between calls.
//
//	authority ─────────▶ Resolver.Resolve ─▶ Target: Service, port, Candidates ─▶ Target.Endpoints
//	gRPC service name ─▶ FindProvider ─────▶ the provider's owners ─────────────▶ OfProvider
//	Cluster, Client ───▶ Planner.Plan ─────▶ Plan: priorities, weights and endpoints
//
// Kubernetes determines the candidates for an authority. Discovery results only filter out candidates that do not serve
// the called gRPC service.
package endpoints

import (
	"cmp"
	"net/netip"
	"slices"
	"strconv"

	"github.com/fingerpost/fingerpost/nodecache"
)

// Endpoint is an address that can receive calls.
type Endpoint struct {
	Addr netip.AddrPort // only the port is valid if Host is set
	// OtherAddr is the address in the other IP family of a dual-stack Service, or zero.
	OtherAddr netip.Addr
	// Host is the DNS name of an ExternalName Service. Such a provider has no other endpoints.
	Host       string
	Pod        *nodecache.Pod     // never nil; Name is empty if the address has no pod
	State      nodecache.PodState // Serving or Draining
	Node, Zone string             // empty if unknown
	Hints      *nodecache.TopologyHints
	Inherited  bool // the pod inherited the called service
	// NodeLost is set if no agent can reach the node. The endpoint is used only if all others fail.
	NodeLost bool
	// NodeNotReady is set if the node is NotReady but reachable. The endpoint receives calls because no other endpoint
	// is ready.
	NodeNotReady bool
	// Remote is set if the endpoint is in another cluster.
	Remote bool
	// Standby is set if the Service's [nodecache.ClusterAffinity] prefers other endpoints.
	Standby bool
	// LastResort is set for the ClusterIP fallback, which is used only if all other endpoints fail.
	LastResort bool
	// TLS is set if calls go to the pod's sidecar over mTLS; see [TLSCaller.Endpoints].
	TLS bool
	// Weight is the endpoint's relative share of calls, at most 1. Zero means 1.
	Weight float32
	// Demoted is set if the weight is low because the pod is slow or failing.
	Demoted bool
	// Avoided is set if proxyless clients call the pod only if no other pod accepts connections.
	Avoided bool
	// StreamLimit is the pod's [nodecache.Owner.StreamLimit].
	StreamLimit uint8
	// AwaitsStreamLimit is [nodecache.Owner.AwaitsStreamLimit].
	AwaitsStreamLimit bool
	// HashKey identifies the endpoint in consistent hashing, whatever its address and port. It is empty without hashing.
	HashKey string
	// Anywhere disables topology-aware routing, so that clients on all nodes hash over the same endpoints.
	Anywhere bool
}

// At returns a serving endpoint that has no pod.
func At(addr netip.AddrPort) Endpoint {
	return Endpoint{Addr: addr, Pod: &nodecache.Pod{Common: &nodecache.Common{}}, State: nodecache.Serving}
}

// ID identifies the pod behind an endpoint, in either IP family and on any port. For an endpoint without a pod, it is
// the IP address.
func (e Endpoint) ID() string {
	if e.Pod.UID != "" {
		return e.Pod.UID
	}
	return e.Addr.Addr().String()
}

// String returns ip:port or host:port.
func (e Endpoint) String() string {
	if e.Host != "" {
		return e.Host + ":" + strconv.Itoa(int(e.Addr.Port()))
	}
	return e.Addr.String()
}

// IsServing reports whether the endpoint accepts new calls, as opposed to draining.
func (e Endpoint) IsServing() bool { return e.State == nodecache.Serving }

// IsPodUnknown reports whether the EndpointSlice names a pod that the agent has not seen. Only the pod's UID is set.
func (e Endpoint) IsPodUnknown() bool { return e.Pod.UID != "" && e.Pod.Name == "" }

// AnyServing reports whether any endpoint accepts new calls.
func AnyServing(es []Endpoint) bool { return slices.ContainsFunc(es, Endpoint.IsServing) }

// sortUnique sorts endpoints by address and removes duplicates. Host-network pods may share an address, in which case a
// serving pod is preferred over a draining one, then a newer pod over an older one.
func sortUnique(es []Endpoint) []Endpoint {
	slices.SortFunc(es, func(a, b Endpoint) int {
		return cmp.Or(
			a.Addr.Compare(b.Addr),
			cmp.Compare(a.State, b.State), // Serving is the lower value
			b.Pod.Created.Compare(a.Pod.Created),
			cmp.Compare(a.Pod.UID, b.Pod.UID),
		)
	})
	return slices.CompactFunc(es, func(a, b Endpoint) bool { return a.Addr == b.Addr })
}

// withoutLost splits off the endpoints on unreachable nodes. If all nodes are unreachable, it returns every endpoint in
// others.
func withoutLost(es []Endpoint) (others, lost []Endpoint) {
	return splitOff(es, func(e Endpoint) bool { return e.NodeLost })
}

// splitOff separates the endpoints that match from the others, unless all match.
func splitOff(es []Endpoint, matches func(Endpoint) bool) (others, matching []Endpoint) {
	if !slices.ContainsFunc(es, matches) {
		return es, nil
	}
	for _, e := range es {
		if matches(e) {
			matching = append(matching, e)
		} else {
			others = append(others, e)
		}
	}
	if len(others) == 0 {
		return es, nil
	}
	return others, matching
}

// applyNotReadyNodes removes the OnNotReadyNode endpoints if another endpoint can accept calls, and otherwise marks
// them Serving. It modifies es.
func applyNotReadyNodes(es []Endpoint) []Endpoint {
	onNotReadyNode := func(e Endpoint) bool { return e.State == nodecache.OnNotReadyNode }
	if !slices.ContainsFunc(es, onNotReadyNode) {
		return es
	}
	if slices.ContainsFunc(es, func(e Endpoint) bool { return !onNotReadyNode(e) && !e.NodeLost }) {
		return slices.DeleteFunc(es, onNotReadyNode)
	}
	for i := range es {
		if onNotReadyNode(es[i]) {
			es[i].State, es[i].NodeNotReady = nodecache.Serving, true
		}
	}
	return es
}

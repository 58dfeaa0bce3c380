package endpoints

import (
	"net/netip"
	"slices"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Cluster is what the directory determines about a cluster, for any client. It is the input of [Planner.Plan].
type Cluster struct {
	Ref clustername.Ref
	// Policy is the traffic policy of the workloads behind the cluster. It may be nil.
	Policy *nodecache.Policy
	// Endpoints ends with the ClusterIP fallback, if there is one.
	Endpoints []Endpoint
	// See [Settings].
	AnyProtocol, MostlyHTTP2, ClosesCallers, IsUnready, IsDialedPod, IsHeadless, HasSessions bool
	ClusterIP                                                                                ClusterIP
	Refusal                                                                                  Refusal

	// The callers of a passthrough cluster that connect to their own tunnel listener instead.
	Tunneled redirection.Callers
	// TunnelListener is the address of that listener.
	TunnelListener netip.AddrPort
}

// ProviderCluster returns the cluster for calls from the node that are addressed only by gRPC service name.
func ProviderCluster(ref clustername.Ref, provider []*nodecache.Owner, node string) Cluster {
	return Cluster{Ref: ref, Policy: ProviderPolicy(provider), Endpoints: OfProvider(ref.GRPC, provider, node)}
}

// TargetCluster returns a sidecar's cluster for calls to the target. current is the cluster's current policy.
func (r *Resolver) TargetCluster(ref clustername.Ref, t *Target, current *nodecache.Policy) Cluster {
	service := CalledService(ref)
	return Cluster{
		Ref:           ref,
		Policy:        r.Policy(t, current),
		Endpoints:     t.Endpoints(service),
		AnyProtocol:   service == "",
		ClosesCallers: ref.Kind == clustername.Redirected && (t.IsTerminatingPod() || t.OnePod && t.Pinned),
		IsUnready:     t.IsUnready,
		Refusal:       t.Refusal,
		ClusterIP:     t.VirtualAddrs(),
	}
}

// CalledService returns the gRPC service by which a cluster's endpoints are filtered, or "" if it has all endpoints.
func CalledService(ref clustername.Ref) string {
	if ref.Kind == clustername.Undiscovered {
		return UnknownService
	}
	return ref.GRPC
}

// HasOwnEndpoints reports whether the client's endpoints can differ from those of a sidecar without mTLS.
func (c *Cluster) HasOwnEndpoints(client Client) bool {
	return client.TLS != "" && !c.Ref.IsTunnel()
}

// NeedsOwnEndpoints reports whether the dialed address cannot stand in for the endpoints. It would move hashed calls, it
// could lead to a pod that lacks the gRPC service, and the IPv6 address of a dual-stack Service fails if the servers listen on IPv4.
func (c *Cluster) NeedsOwnEndpoints() bool {
	triesIPv4 := func(e Endpoint) bool { return e.OtherAddr.Is4() }
	isLastResort := func(e Endpoint) bool { return e.LastResort }
	isServedBySome := c.Ref.GRPC != "" && !c.Ref.IsShared() && !c.IsDialedPod && len(c.Endpoints) > 0 &&
		!slices.ContainsFunc(c.Endpoints, isLastResort)
	return c.Policy.IsHashed() || isServedBySome || slices.ContainsFunc(c.Endpoints, triesIPv4)
}

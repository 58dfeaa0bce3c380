package endpoints

import (
	"net/netip"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Plan has every decision about how one kind of client calls a cluster. Renderers translate it to xDS, and decide
// nothing about endpoints. A plan is transient, and may share its endpoints with the [Cluster].
type Plan struct {
	Ref clustername.Ref
	Settings
	// Groups is sorted by priority. Priorities are contiguous and start at 0, as gRPC requires (gRFC A27).
	Groups []Group
	// Bias is the [Picking.Bias]. It is a runtime value, so that changing it does not rebuild the cluster.
	Bias float64
	// Sticky keeps all calls in priority 0 until practically all of its endpoints fail. Otherwise calls start to fail
	// over once about a third are ejected, which is only desirable between pods on reachable nodes.
	Sticky bool
	// LacksTLS is set if the cluster has pods, but a strict sidecar may call none of them.
	LacksTLS bool
}

// IsWeighted reports whether sidecars use weighted least request. TCP connections go to the least busy pod instead.
func (p *Plan) IsWeighted() bool {
	return !p.Ref.IsTCP() && !p.Policy.IsHashed() && (p.Policy == nil || !p.Policy.RoundRobin)
}

// Settings is the part of a [Plan] that determines the Cluster resource. Adding or removing a pod does not change it,
// because Envoy rebuilds a cluster whenever it changes.
type Settings struct {
	// Policy may be nil.
	Policy *nodecache.Policy
	// Host is host:port if the only endpoint is a DNS name, which each client resolves itself.
	Host string
	// AnyProtocol preserves the caller's HTTP version, so that HTTP/1.1 requests reach a REST server as HTTP/1.1.
	// Otherwise the cluster uses HTTP/2.
	AnyProtocol bool
	// MostlyHTTP2 gives the connections of an AnyProtocol cluster the timeouts of HTTP/2.
	MostlyHTTP2 bool
	// ClosesCallers makes the sidecar send GOAWAY to an application that calls the cluster, as a server does when it
	// shuts down.
	ClosesCallers bool
	// IsUnready is set if the pods only keep the calls of open connections. Without a Refusal, these get GOAWAY if the
	// pods are gone.
	IsUnready bool
	Refusal   Refusal
	// IsDialedPod is set for the redirected gRPC calls to a pod's address. If the pod cannot be reached, they fail at once
	// and end their connection, and the next connection is not proxied.
	IsDialedPod bool
	// IsHeadless is set if the calls may come through the addresses of a headless Service's pods. They end their connection
	// if they reach no pod, so that the client resolves the name again.
	IsHeadless bool
	// ClusterIP is set for a sidecar without mTLS, even while that address is not among the endpoints.
	ClusterIP ClusterIP
	// HasSessions is set if a route with session persistence may use the cluster.
	HasSessions bool
	// StreamLimit is the lowest [Endpoint.StreamLimit] or that of the policy, or 0 if there is none.
	StreamLimit uint8
	// Choices is the number of endpoints that least request compares if they have no weights, or 0 for the default.
	Choices uint8
	// Weighing is for proxyless clients.
	Weighing Weighing
	// AvoidsLeastRequest is for proxyless clients, whose least request would count idle streams.
	AvoidsLeastRequest bool
}

// ClusterIP is the virtual address of a Service port, as an [Endpoint] has it. The zero value means none.
type ClusterIP struct {
	Addr      netip.AddrPort
	OtherAddr netip.Addr
}

// Equal reports whether the settings have the same values.
func (s Settings) Equal(t Settings) bool {
	samePolicy := s.Policy.Equal(t.Policy)
	s.Policy = t.Policy
	return samePolicy && s == t
}

// Group is a set of endpoints with one priority and weight: a locality in xDS.
type Group struct {
	Priority uint32
	// Weight is the group's share of the priority's calls, relative to the other groups.
	Weight uint32
	// Region, Zone and SubZone are unique in a plan, because grpc-java would keep only the last of two equal localities.
	// They do not depend on other groups, because Envoy reconnects to an endpoint whose locality changes. The
	// exception is [zoneWithoutPods].
	Region, Zone, SubZone string
	Endpoints             []Endpoint
	// EndpointWeights has the weight of each endpoint within the group. It is nil if they have none.
	EndpointWeights []uint32
	// IsLast is set if the group receives calls only if all pods on reachable nodes fail.
	IsLast bool
	// CallsDraining is set if draining endpoints receive calls, because no endpoint is serving.
	CallsDraining bool

	tier tier
}

// IsStandby reports whether the group is in a Kubernetes cluster that is not preferred.
func (g *Group) IsStandby() bool { return g.tier == onStandby }

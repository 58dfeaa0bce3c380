// Package clustername builds and parses the names of xDS clusters. The names are released: the Lua code and the
// listeners of running sidecars compute them too.
package clustername

import (
	"net/netip"
	"strings"

	"github.com/fingerpost/fingerpost/nodecache"
)

// Kind is the form of a cluster's name.
type Kind uint8

const (
	// Other is any name that has none of the following forms, such as the name of a static cluster.
	Other Kind = iota
	// ByName is NAMESPACE/pkg.Service, for calls addressed only by gRPC service name.
	ByName
	// Authority is at/AUTHORITY/[pkg.Service], for calls to an authority.
	Authority
	// Undiscovered is at/HOST:PORT, a preloaded cluster for the gRPC services that have no Authority cluster.
	Undiscovered
	// Redirected is to/127.x.y.z[/pkg.Service], for redirected calls. It is member/127.x.y.z[/pkg.Service] with [Ref.IsMember].
	Redirected
	// Tunnel is tunnel/127.x.y.z, for redirected connections that are tunneled over mTLS with HTTP/2 CONNECT.
	Tunnel
	// RawTunnel is tunnel/127.x.y.z/raw, for redirected connections that each get their own mTLS connection.
	RawTunnel
	// Passthrough is tcp/127.x.y.z, for redirected connections that turn out not to be HTTP.
	Passthrough
	// RouteBackend is backend/NAMESPACE/SERVICE/PORT[/pkg.Service], for calls that a route sends to a Service.
	RouteBackend
	// Mirror is mirror/PROTOCOL/NAMESPACE/SERVICE/PORT[/pkg.Service], for calls that a route mirrors to a Service.
	Mirror
	// NoEndpoints is nobody:REASON. It never has endpoints, and proxyless clients show its name in errors.
	NoEndpoints
)

// The exported prefixes are for configuration with which Envoy builds names. A prefix does not identify a name's kind,
// because a namespace can have the same name; use [Parse].
const (
	RedirectedPrefix  = "to/"
	MemberPrefix      = "member/"
	TunnelPrefix      = "tunnel/"
	PassthroughPrefix = "tcp/"

	authorityPrefix   = "at/"
	backendPrefix     = "backend/"
	mirrorPrefix      = "mirror/"
	noEndpointsPrefix = "nobody:"
)

// RawSuffix turns the name of a [Tunnel] cluster into the name of a [RawTunnel] cluster.
const RawSuffix = "/raw"

// SharedService takes the place of the gRPC service in the [Redirected] cluster for all gRPC calls. It looks like a
// health service, which all endpoints serve. The listeners that running sidecars keep have this name.
const SharedService = "grpc.health.any"

// Ref is a cluster's name with its parts. The parts that its kind lacks are zero.
type Ref struct {
	Name string
	// GRPC is the called gRPC service, or empty for requests that are not gRPC or name no gRPC service.
	GRPC      string
	Namespace string // of the clients of a ByName cluster
	Authority string
	Number    netip.Addr // the redirect address
	// Service and Port are those of a RouteBackend or Mirror.
	Service nodecache.Name
	Port    uint16
	Kind    Kind
	// IsMember is set for the Redirected calls that stay with a dialed pod, although the route table lists that pod as a
	// member of a headless Service. The address's usual cluster is for the calls of a table that does not list it yet.
	IsMember bool
}

// ForService returns a [ByName] cluster.
func ForService(namespace, service string) Ref {
	return Ref{Name: namespace + "/" + service, Kind: ByName, Namespace: namespace, GRPC: service}
}

// ForAuthority returns an [Authority] cluster. service may be empty.
func ForAuthority(authority, service string) Ref {
	return Ref{Name: authorityPrefix + authority + "/" + service, Kind: Authority, Authority: authority, GRPC: service}
}

// ForUndiscovered returns an [Undiscovered] cluster. The authority must have a port.
func ForUndiscovered(authority string) Ref {
	return Ref{Name: authorityPrefix + authority, Kind: Undiscovered, Authority: authority}
}

// ForRedirected returns a [Redirected] cluster. service may be empty or [SharedService].
func ForRedirected(number netip.Addr, service string) Ref {
	name := strings.TrimSuffix(RedirectedPrefix+number.String()+"/"+service, "/")
	return Ref{Name: name, Kind: Redirected, Number: number, GRPC: service}
}

// ForNoEndpoints returns a [NoEndpoints] cluster. It truncates a long reason.
func ForNoEndpoints(reason string) Ref {
	reason = strings.ToValidUTF8(reason[:min(len(reason), MaxAuthority)], "")
	return Ref{Name: noEndpointsPrefix + reason, Kind: NoEndpoints}
}

// IsTCP reports whether the cluster is for connections that the sidecar does not parse.
func (r Ref) IsTCP() bool { return r.IsTunnel() || r.Kind == Passthrough }

// IsTunnel reports whether the cluster is for either kind of tunnel.
func (r Ref) IsTunnel() bool { return r.Kind == Tunnel || r.Kind == RawTunnel }

// IsShared reports whether the cluster is for all gRPC calls to a redirect address.
func (r Ref) IsShared() bool { return r.Kind == Redirected && r.GRPC == SharedService }

// IsRequestable reports whether a sidecar in the namespace may request the cluster on demand.
func (r Ref) IsRequestable(namespace string) bool {
	return r.Kind == ByName && r.Namespace == namespace || r.Kind == Authority || r.Number.IsValid()
}

// The clusters that connect to the original destination of a redirected connection. Their kind is [Other].
const (
	Original     = "original" // for plain HTTP and TCP
	OriginalGRPC = "original-grpc"
)

// IsOriginal reports whether a cluster is [Original] or [OriginalGRPC].
func IsOriginal(name string) bool { return name == Original || name == OriginalGRPC }

const podLocality, weightedLocality = "pod/", "weighted/"

// FallbackLocality is the sub-zone of the ClusterIP fallback, by which load reports identify it.
const FallbackLocality = "fallback/cluster-ip"

// PodLocality returns the sub-zone of the locality that holds only this endpoint. Proxyless clients report their calls
// by locality, and grpc-go keeps the name that a connection had when it opened, so the name depends on nothing else.
func PodLocality(endpoint netip.AddrPort) string { return podLocality + endpoint.String() }

// WeightedLocality is like [PodLocality], for an endpoint whose peers share a locality. The names differ so that grpc-go
// opens new connections when the peers get their own localities again.
func WeightedLocality(endpoint netip.AddrPort) string { return weightedLocality + endpoint.String() }

// ParsePodLocality returns the IP address of either kind of locality, or the zero value for any other sub-zone.
func ParsePodLocality(subZone string) netip.Addr {
	text, ok := strings.CutPrefix(subZone, podLocality)
	if !ok {
		text, ok = strings.CutPrefix(subZone, weightedLocality)
	}
	if endpoint, err := netip.ParseAddrPort(text); ok && err == nil {
		return endpoint.Addr().WithZone("")
	}
	return netip.Addr{}
}

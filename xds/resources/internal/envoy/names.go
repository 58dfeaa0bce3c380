package envoy

import (
	"net/netip"
	"regexp"
	"strconv"
	"strings"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources/internal/endpoints"
)

// The names of a sidecar's listeners. Their route tables have the same names.
const (
	Egress   = "egress"
	Egress6  = "egress6"
	Redirect = "capture"        // for redirected connections
	Routed   = "capture-routed" // for redirected connections to destinations with a route; shares Redirect's table
	Tunnel   = "capture-tunnel" // for redirected connections that are tunneled
)

// Cluster names, in addition to these patterns:
//
//	NAMESPACE/pkg.Service                calls addressed only by gRPC service name
//	at/AUTHORITY/pkg.Service             calls to an authority
//	at/AUTHORITY/                        requests to an authority that are not gRPC, or name no gRPC service
//	backend/NAMESPACE/SERVICE/PORT[...]  calls that a route sends to a Service
//	mirror/PROTOCOL/NAMESPACE/...        calls that a route mirrors to a Service
//	to/127.x.y.z/pkg.Service             redirected calls, by redirect address
//	tunnel/127.x.y.z                     redirected connections that are tunneled over mTLS
//	tcp/127.x.y.z                        redirected connections that turn out not to be HTTP
const (
	// UnknownCluster is a static bootstrap cluster that points to unknown.sock.
	UnknownCluster = "unknown"
	// unresolvedCluster never exists. It receives the share of calls whose backend is invalid.
	unresolvedCluster = "unresolved"
	// TracingCluster points to the trace collector.
	TracingCluster = "fingerpost-tracing"

	AuthorityPrefix   = "at/"
	RedirectedPrefix  = "to/"
	TunnelPrefix      = "tunnel/"
	PassthroughPrefix = "tcp/"
	// NoEndpointsPrefix marks clusters that never have endpoints, whose names clients show in errors. Namespaces cannot
	// contain a colon, so the names are unambiguous.
	NoEndpointsPrefix = "nobody:"
)

// Names that exceed these limits, which derive from DNS, get no cluster.
const (
	MaxServiceName = 255
	MaxAuthority   = 300
)

// callPath matches a gRPC request path in the same way as the route table's Lua code.
var callPath = regexp.MustCompile(`^/([A-Za-z_][A-Za-z0-9_.]*)/([A-Za-z_][A-Za-z0-9_]*)$`)

// ParseCallPath returns the gRPC service and method in a request path, or empty strings if it is not a gRPC path.
func ParseCallPath(path string) (service, method string) {
	if m := callPath.FindStringSubmatch(path); m != nil {
		return m[1], m[2]
	}
	return "", ""
}

// isRequestable reports whether the Lua code can derive a cluster name from the gRPC service name.
func isRequestable(service string) bool {
	return len(service) <= MaxServiceName && callPath.MatchString("/"+service+"/M")
}

// IsListenerName reports whether name is reserved for a sidecar listener. A gRPC service with such a name gets no API
// listener, which would replace the sidecar's listener.
func IsListenerName(name string) bool {
	return name == Egress || name == Egress6 || name == Redirect
}

// ServiceCluster returns the cluster name for calls addressed only by gRPC service name.
func ServiceCluster(namespace, service string) string { return namespace + "/" + service }

// AuthorityCluster returns the cluster name for calls to the gRPC service at the authority. An empty service stands
// for all other requests.
func AuthorityCluster(authority, service string) string {
	return AuthorityPrefix + authority + "/" + service
}

// RedirectedCluster returns the cluster name for calls to the gRPC service on a connection with the given redirect
// address. service is empty for non-gRPC requests.
func RedirectedCluster(number netip.Addr, service string) string {
	return strings.TrimSuffix(RedirectedPrefix+number.String()+"/"+service, "/")
}

// ParseRedirectedCluster parses the name of a cluster for redirected calls. service is empty for non-gRPC requests.
func ParseRedirectedCluster(name string) (number netip.Addr, service string, ok bool) {
	rest, ok := strings.CutPrefix(name, RedirectedPrefix)
	if !ok {
		return netip.Addr{}, "", false
	}
	text, service, hasService := strings.Cut(rest, "/")
	if number, ok = parseRedirectAddress(text); !ok {
		return netip.Addr{}, "", false
	}
	return number, service, !hasService || isRequestable(service)
}

// ParseTCPCluster parses the name of a [TunnelCluster] or a [PassthroughCluster]. A namespace can have the name of
// either prefix, but no gRPC service is named like an address.
func ParseTCPCluster(name string) (number netip.Addr, isTunnel, ok bool) {
	text, isTunnel := strings.CutPrefix(name, TunnelPrefix)
	if !isTunnel {
		if text, ok = strings.CutPrefix(name, PassthroughPrefix); !ok {
			return netip.Addr{}, false, false
		}
	}
	number, ok = parseRedirectAddress(text)
	return number, isTunnel && ok, ok
}

func parseRedirectAddress(text string) (netip.Addr, bool) {
	number, err := netip.ParseAddr(text)
	if err != nil || !number.Is4() || !number.IsLoopback() || number.String() != text {
		return netip.Addr{}, false
	}
	return number, true
}

// ParseRequestedCluster parses the name of a cluster that a client in the namespace may request. authority is empty for
// redirected calls and for calls addressed only by gRPC service name.
func ParseRequestedCluster(namespace, name string) (authority, service string, ok bool) {
	if strings.HasPrefix(name, RedirectedPrefix) {
		_, service, ok = ParseRedirectedCluster(name)
		return "", service, ok
	}
	if rest, found := strings.CutPrefix(name, AuthorityPrefix); found {
		i := strings.LastIndexByte(rest, '/')
		if i < 0 || i > MaxAuthority {
			return "", "", false
		}
		if authority, service = rest[:i], rest[i+1:]; service == "" {
			return authority, "", authority != ""
		}
	} else if service, ok = strings.CutPrefix(name, namespace+"/"); !ok {
		return "", "", false
	}
	return authority, service, isRequestable(service)
}

// Backend is a Service port that a route sends calls to.
type Backend struct {
	Service nodecache.Name
	Port    uint16
	// GRPC is the called gRPC service, or empty for any request.
	GRPC string
	// Mirror is [MirrorHTTP] or [MirrorGRPC] for a mirror backend, and empty otherwise.
	Mirror string
}

// Protocols of mirrored requests.
const (
	MirrorHTTP = "http"
	MirrorGRPC = "grpc"
)

// String returns the backend's cluster name.
func (b Backend) String() string {
	name := "backend/"
	if b.Mirror != "" {
		name = "mirror/" + b.Mirror + "/"
	}
	name += b.Service.String() + "/" + strconv.Itoa(int(b.Port))
	if b.GRPC != "" {
		name += "/" + b.GRPC
	}
	return name
}

// Compare orders backends by cluster name.
func (b Backend) Compare(c Backend) int { return strings.Compare(b.String(), c.String()) }

// For returns the backend narrowed to the gRPC service. An empty service leaves it unchanged.
func (b Backend) For(service string) Backend {
	if service != "" {
		b.GRPC = service
		if b.Mirror != "" {
			b.Mirror = MirrorGRPC
		}
	}
	return b
}

var backendCluster = regexp.MustCompile(`^backend/([^/]+)/([^/]+)/([0-9]+)(?:/([^/]+))?$`)

// ParseBackend parses a backend's cluster name.
func ParseBackend(name string) (Backend, bool) {
	m := backendCluster.FindStringSubmatch(name)
	if m == nil || !endpoints.IsDNSLabel(m[1]) || !endpoints.IsDNSLabel(m[2]) || m[4] != "" && (len(m[4]) > MaxServiceName || !endpoints.IsServiceName(m[4])) {
		return Backend{}, false
	}
	port, err := strconv.ParseUint(m[3], 10, 16)
	b := Backend{Service: nodecache.Name{Namespace: m[1], Name: m[2]}, Port: uint16(port), GRPC: m[4]}
	return b, err == nil && port > 0 && b.String() == name
}

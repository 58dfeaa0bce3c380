// Package redirection describes which connections the kernel redirects to a pod's sidecar. xds/resources decides, and
// bpf/redirect applies the result.
//
//	                 ┌─▶ 15002  detects the protocol: HTTP is load-balanced, anything else passes through
//	application ─────┼─▶ 15004  the same, without a timeout: for routes, identity ports and known gRPC ports
//	                 └─▶ 15003  tunnels the connection over mTLS, without detection
package redirection

import "net/netip"

// PinDir is the default directory for pinned eBPF links and maps.
const PinDir = "/sys/fs/bpf/fingerpost"

// The ports of a sidecar's listeners for redirected connections.
const (
	Port = 15002
	// TunnelOffset and RoutedOffset are added to the first port, which programs can configure.
	TunnelOffset, RoutedOffset = 1, 2
	// TunnelPort exists only in sidecars with mTLS.
	TunnelPort = Port + TunnelOffset
	// RoutedPort waits for a client's first bytes indefinitely, so that an idle or slow client is not passed through.
	RoutedPort = Port + RoutedOffset

	// TunnelPortName is the name of the sidecar's container port for TunnelPort. It shows that a pod accepts tunnels.
	TunnelPortName = "fingerpost-tcp"
)

// PassthroughPriority is the SO_PRIORITY of the sockets on which a sidecar forwards an application's bytes unchanged.
// It is the only mark that needs no privileges, and selects the same queueing band as the default priority.
// bpf/direct.h has the same value.
const PassthroughPriority = 4

// Callers is a set of calling pods. Each set contains the previous one. bpf/redirect/redirect.c has the same values.
type Callers uint8

// The values of [Callers].
const (
	NoCallers     Callers = iota
	StrictCallers         // pods in strict mode
	// CapableCallers adds the permissive pods that have a certificate and a running agent. The others may be unable to
	// connect over mTLS.
	CapableCallers
	TLSCallers // all pods with mTLS
	AllCallers
)

// Rule specifies what happens to new connections to a destination. The first set that contains the caller applies, and
// other callers connect directly. The zero value redirects nothing.
type Rule struct {
	// Tunnel applies only to callers whose sidecars support tunnels.
	Tunnel Callers
	// Proxy selects the listener that handles HTTP.
	Proxy Callers
	// Refuse makes connections fail with ECONNREFUSED.
	Refuse Callers

	// NeedsDetection is set if the destination may not speak HTTP, so that its connections may be passed through.
	NeedsDetection bool
	// Routed selects [RoutedPort] instead of [Port].
	Routed bool
	// KnownGRPC is set if the destination is known to speak gRPC, so its clients send the first bytes. It also selects
	// [RoutedPort], except for a sidecar that must fall back while the agent does not respond. Only [Port] can do that for
	// other protocols.
	KnownGRPC bool
	// Detected also proxies the callers whose sidecars have [Sidecar.FallsBack], because HTTP/2 was detected on an
	// unmarked port. They have no mTLS, so no connection leaves a tunnel, and no strict caller loses a plaintext server.
	Detected bool
	// DetectedForSome is like Detected, but only for the pods that list the destination among their detected ports.
	DetectedForSome bool
	// Headless proxies all callers, because the destination is a [Member]. The rest of the
	// rule applies instead after a caller's sidecar has failed to reach the pod, and while the agent does not respond,
	// unless the connection would need the agent for a tunnel.
	Headless bool
	// HasRules is set with Headless if a route applies to the member. Its connections are then always proxied, on
	// [RoutedPort], and sidecars cannot fall back to it. They are refused for a second after the pod has failed.
	HasRules bool
}

// ProxiesAny reports whether the rule proxies any caller.
func (r Rule) ProxiesAny() bool {
	return r.Proxy != NoCallers || r.Detected || r.DetectedForSome || r.Headless
}

// IsHTTP reports whether the rule proxies a destination that is expected to speak HTTP.
func (r Rule) IsHTTP() bool { return r.Proxy != NoCallers && !r.NeedsDetection }

// Path is the way that a connection takes.
type Path string

// The values of [Path].
const (
	Direct   Path = "direct"
	Proxied  Path = "proxied"
	Tunneled Path = "tunneled"
	Refused  Path = "refused"
)

// Path returns the kernel's decision for a pod whose sidecar is listening. caller is the smallest set that contains the
// pod. It treats the destination as not detected for the pod.
func (r Rule) Path(caller Callers, s Sidecar) Path {
	switch {
	case r.Headless:
		return Proxied
	case caller <= r.Tunnel && s.Tunnels:
		return Tunneled
	case caller <= r.Proxy, r.Detected && s.FallsBack:
		return Proxied
	case caller <= r.Refuse:
		return Refused
	}
	return Direct
}

// Destination is an address with its rule.
type Destination struct {
	Addr netip.AddrPort
	Rule
}

// Sidecar describes what a pod's sidecar supports.
type Sidecar struct {
	Tunnels bool // it listens on [TunnelPort]
	// FallsBack is set if it uses [OriginalPort] while the agent is down. A sidecar with mTLS never does.
	FallsBack bool
	// Uncertified is set while the sidecar has no valid certificate.
	Uncertified bool
	// PodAddrs has the pod's address in each IP family, or zero values. No rule applies to the pod's connections to them.
	PodAddrs [2]netip.Addr
}

// Changes is an update of the redirected destinations. A destination with the zero rule is removed.
type Changes struct {
	// Services take precedence over Pods if the eBPF maps are full, within the share of their namespace.
	Services, Pods []Destination
	// NamespaceOf returns the namespace of the Service or pod with an address. If it is nil, all share one namespace.
	NamespaceOf func(netip.Addr) string
	// IsComplete also removes the destinations that are not listed.
	IsComplete bool
}

// Numbered is a destination with the loopback address that stands for it.
type Numbered struct {
	Addr   netip.AddrPort
	Number netip.Addr
}

// Headless describes a headless Service that has opted in to load balancing. A call is load-balanced if it arrives at a
// member and its authority names the Service. Any other call to a member goes to the member's pod.
type Headless struct {
	// IsBalanced is false after the Service has opted out, while connections to its former members may be open.
	IsBalanced bool
	Members    []Member
}

// Member is a gRPC port of a pod of a headless Service, in one IP family.
type Member struct {
	Addr netip.AddrPort `json:"address"`
	// Port is the port of the Service.
	Port uint16 `json:"port"`
	// Pod is the UID of the pod.
	Pod string `json:"pod"`
	// Number is the redirect address, once it is known. It stays valid for open connections after the pod is gone.
	Number netip.Addr `json:"number"`
}

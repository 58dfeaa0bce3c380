package mtls

import "time"

// CheckParam is the query parameter of /tls with which an agent responds only once it has synced, and adds rows that
// have only the pod, and the callers of its predecessors with their steps.
const CheckParam = "check"

// PodStatus is a row of an agent's /tls response. It describes a local pod that has mTLS or identity ports, or whose
// namespace is strict, or that lacks the mTLS that its labels ask for.
type PodStatus struct {
	Pod  string `json:"pod"`  // NAMESPACE/NAME
	Mode string `json:"mode"` // [Permissive], [Strict] or [Disabled]
	// Protected is set if Mode is [Permissive], but an enforced AuthorizationPolicy makes inbound connections strict.
	Protected bool `json:"protected,omitempty"`
	// Unenforced is set if the pod is strict or protected, but the node does not block plaintext to it. Problems has the
	// cause.
	Unenforced bool `json:"unenforced,omitempty"`
	// Expires is the expiry time of the sidecar's certificate. It is zero if the sidecar has none or is not connected.
	Expires time.Time `json:"expires,omitzero"`
	// PlaintextFrom lists the callers that strict mode denies, or would deny.
	PlaintextFrom []Plaintext `json:"plaintext_from"`
	// PlaintextTo lists the workloads that the pod, or its workload on this node, has reached without mTLS.
	PlaintextTo []string `json:"plaintext_to"`
	// PlaintextConnections has the details for the entries of PlaintextTo that strict mode may not reject.
	PlaintextConnections []PlaintextConnection `json:"plaintext_connections,omitempty"`
	// PlaintextComplete is set if the node records the pod's plaintext in both directions. Otherwise PlaintextFrom and
	// PlaintextTo may lack entries.
	PlaintextComplete bool `json:"plaintext_complete"`
	// PlaintextPorts lists the ports that accept plaintext in strict mode.
	PlaintextPorts []uint16 `json:"plaintext_ports,omitempty"`
	// AcceptsTunnels is set if the pod's sidecar and agent support tunnels. TunnelPorts lists the ports that accept them.
	AcceptsTunnels bool     `json:"accepts_tunnels,omitempty"`
	TunnelPorts    []uint16 `json:"tunnel_ports,omitempty"`
	// AcceptsRawTunnels is set if a tunnel to the pod can have its own TLS connection, instead of using HTTP/2 CONNECT.
	AcceptsRawTunnels bool `json:"accepts_raw_tunnels,omitempty"`
	// IdentityPorts has an entry for each port in the annotation fingerpost.dev/identity-ports.
	IdentityPorts []IdentityPort `json:"identity_ports,omitempty"`
	// FailedHandshakes counts failed handshakes since the sidecar started.
	FailedHandshakes []Handshakes `json:"failed_handshakes,omitempty"`
	// UnmatchedMethods repeats the Problems about methods that a pod with rate limits names, but does not serve.
	UnmatchedMethods []string `json:"unmatched_methods,omitempty"`
	// Problems has one message for each problem.
	Problems []string `json:"problems"`
	// Steps lists the changes that strict mode needs for this pod.
	Steps []Step `json:"steps"`
}

// IdentityPort is a port whose server relies on the x-forwarded-client-cert header.
type IdentityPort struct {
	Port uint16 `json:"port"`
	// Guaranteed is set if other pods cannot forge the header.
	Guaranteed bool `json:"guaranteed"`
	// Reason is a stable code for why it is not guaranteed. [PodStatus.Problems] has the message.
	Reason string `json:"reason,omitempty"`
}

// Plaintext is a caller that has sent plaintext to a port.
type Plaintext struct {
	Caller  string    `json:"caller"` // NAMESPACE/NAME of a pod, or an IP address
	Port    uint16    `json:"port"`
	Last    time.Time `json:"last"`
	Refused bool      `json:"refused"`
	// Cause is why the caller did not use mTLS, and Fix is the remedy.
	Cause string `json:"cause,omitempty"`
	Fix   string `json:"fix,omitempty"`
}

// PlaintextConnection is a port of a workload that a pod has reached without mTLS.
type PlaintextConnection struct {
	Callee string    `json:"callee"` // NAMESPACE/KIND/NAME, or an IP address if the pod is unknown
	Port   uint16    `json:"port"`   // of the called pod
	Last   time.Time `json:"last"`
	Cause  string    `json:"cause"`
	Fix    string    `json:"fix"`
}

// Handshakes counts the TLS handshakes that failed for the same reason.
type Handshakes struct {
	Direction string `json:"direction"` // inbound or outbound
	Reason    string `json:"reason"`
	Count     uint64 `json:"count"`
}

package envoy

import "regexp"

// The names of a sidecar's listeners. Their route tables have the same names.
const (
	Egress   = "egress"
	Egress6  = "egress6"
	Recent   = "egress-recent"  // for the second pass of first calls
	Redirect = "capture"        // for redirected connections
	Routed   = "capture-routed" // for redirected connections to destinations with a route; shares Redirect's table
	Tunnel   = "capture-tunnel" // for redirected connections that are tunneled
)

// Fixed cluster names. Package clustername has all others.
const (
	// UnknownCluster is a static bootstrap cluster that points to unknown.sock.
	UnknownCluster = "unknown"
	// unresolvedCluster never exists. It receives the share of calls whose backend is invalid.
	unresolvedCluster = "unresolved"
	// TracingCluster points to the trace collector.
	TracingCluster = "fingerpost-tracing"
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

// IsListenerName reports whether name is reserved for a sidecar listener. A gRPC service with such a name gets no API
// listener, which would replace the sidecar's listener.
func IsListenerName(name string) bool {
	return name == Egress || name == Egress6 || name == Redirect
}

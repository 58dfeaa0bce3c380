package callstats

import "time"

// The access log in which a sidecar lists its open inbound tunnels, so that the agent can close those that are no longer
// allowed.
const (
	TunnelLogName = "fingerpost-tunnels"
	// RuntimeTunnelLog is the runtime key that turns the log on (100) or off (0, the default).
	RuntimeTunnelLog = "fingerpost.tunnels"
	// TunnelLogInterval is the interval between the entries for one tunnel. From bootstrap version 4, it also replaces
	// [OpenStreamInterval], because a listener has only one interval.
	TunnelLogInterval = 5 * time.Second
	// TunnelCallerNames is the filter state with the comma-separated DNS names in the caller's certificate.
	TunnelCallerNames = "fingerpost.names"
)

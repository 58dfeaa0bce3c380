// Package bootstrapversion lists what the sidecars of each bootstrap version can do. Other packages test a feature
// instead of comparing version numbers.
package bootstrapversion

import (
	"cmp"
	"strings"
)

const (
	// Latest is the version of new bootstraps.
	Latest = 6
	// Oldest is the oldest version that the agent supports.
	Oldest = 5
	// Default is the version of a bootstrap that specifies none.
	Default = 2
	// LastWithoutRawTunnels is the latest version whose tunnels all use HTTP/2 CONNECT.
	LastWithoutRawTunnels = 4
	// MetadataKey is the key of the version in a bootstrap's node metadata.
	MetadataKey = "fingerpost.dev/shape"
)

// Features describes one bootstrap version. The features of a released version never change.
type Features struct {
	Version int

	// ResolvesAuthorities is set if the route table resolves authorities like cluster DNS.
	ResolvesAuthorities bool

	// OwnListeners is set if the version does not share the listeners of the [Default] version.
	OwnListeners bool
	// Transparent is set if listeners add no Envoy headers, keep the case of HTTP/1 headers, and have no limits that an
	// application could reach.
	Transparent bool
	// Sessions is set if routes can enable session persistence.
	Sessions bool
	// ReportsCalls is set if the sidecar sends failed calls and call metrics to the agent.
	ReportsCalls bool
	// Runtime is set if the sidecar subscribes to runtime values (RTDS).
	Runtime bool
	// DeadlineStatus is set if a reset after the deadline is reported as DEADLINE_EXCEEDED, by the CEL formatter.
	DeadlineStatus bool
	// RoutesRedirected is set if Gateway API routes also apply to redirected calls.
	RoutesRedirected bool
	// MTLS is set if the sidecar can use mTLS.
	MTLS bool

	// DetectsProtocols is set if redirected connections that are not HTTP pass through.
	DetectsProtocols bool
	// Tunnels is set if an mTLS sidecar opens and accepts tunnels for any TCP.
	Tunnels bool
	// SharedClusters is set if all redirected gRPC calls to a destination use one cluster.
	SharedClusters bool
	// ReportsOpenCalls is set if the sidecar reports a stream before it ends.
	ReportsOpenCalls bool
	// CounterLog is set if outbound call metrics can fall back to the access log.
	CounterLog bool
	// LimitsInbound is set if the inbound listeners limit connections and streams, and only they shed load.
	LimitsInbound bool
	// WaitsForInbound is set if an mTLS sidecar stays unready even if it rejects all listeners that carry calls.
	WaitsForInbound bool
	// PingsCallers is set if listeners close the connections of unresponsive callers.
	PingsCallers bool
	// ForwardsUpgrades is set if listeners pass on HTTP/1.1 upgrades other than WebSocket.
	ForwardsUpgrades bool
	// ForwardsClientCert is set if outbound listeners keep the x-forwarded-client-cert header.
	ForwardsClientCert bool
	// FollowsTraces is set if spans follow the application's sampling decision, and are named after the workload.
	FollowsTraces bool

	// FallsBack is set if a sidecar without mTLS uses the original destination for what it cannot serve without its agent.
	FallsBack bool
	// WaitsForAgent is set if a call waits up to 30 seconds for its cluster, and its error names the agent.
	WaitsForAgent bool
	// IsolatesCalls is set if an invalid request ends only its own stream, and only connection failures eject a pod.
	IsolatesCalls bool
	// SmallWindows is set if outbound listeners buffer less than 1 MiB per stream.
	SmallWindows bool
	// ReportsSlowCalls is set if the sidecar reports failed and slow calls within 100 ms.
	ReportsSlowCalls bool
	// MarksRejections is set if the sidecar marks the calls that it denies, and reports the marks of other sidecars.
	MarksRejections bool
	// ShedsCalls is set if the sidecar takes limits for overloaded destinations from its lease.
	ShedsCalls bool
	// RawTunnels is set if a tunnel can have its own TLS connection, instead of being an HTTP/2 CONNECT stream.
	RawTunnels bool
	// RateLimits is set if the inbound route table can limit the rate of calls.
	RateLimits bool

	// IsPatient is set if outbound listeners let an application ignore pings for a long time.
	IsPatient bool
	// QuietTimers is set if failed and slow calls are reported with a slower timer.
	QuietTimers bool
}

// Of returns the features of a version. Zero means [Default].
func Of(version int) Features {
	version = cmp.Or(version, Default)
	since := func(first int) bool { return version >= first }
	return Features{
		Version: version,

		ResolvesAuthorities: since(2),

		OwnListeners:     since(3),
		Transparent:      since(3),
		Sessions:         since(3),
		ReportsCalls:     since(3),
		Runtime:          since(3),
		DeadlineStatus:   since(3),
		RoutesRedirected: since(3),
		MTLS:             since(3),

		DetectsProtocols:   since(4),
		Tunnels:            since(4),
		SharedClusters:     since(4),
		ReportsOpenCalls:   since(4),
		CounterLog:         since(4),
		LimitsInbound:      since(4),
		WaitsForInbound:    since(4),
		PingsCallers:       since(4),
		ForwardsUpgrades:   since(4),
		ForwardsClientCert: since(4),
		FollowsTraces:      since(4),

		FallsBack:        since(5),
		WaitsForAgent:    since(5),
		IsolatesCalls:    since(5),
		SmallWindows:     since(5),
		ReportsSlowCalls: since(5),
		MarksRejections:  since(5),
		ShedsCalls:       since(5),
		RawTunnels:       since(5),
		RateLimits:       since(5),

		IsPatient:   since(6),
		QuietTimers: since(6),
	}
}

// All returns the versions that this agent serves, oldest first.
func All() []Features {
	all := make([]Features, Latest)
	for i := range all {
		all[i] = Of(i + 1)
	}
	return all
}

// InArgument returns the version in a container argument that holds an injected bootstrap, or "". Unlike an
// annotation, an argument cannot change or be copied to a pod with another sidecar.
func InArgument(arg string) string {
	_, rest, _ := strings.Cut(arg, `"`+MetadataKey+`":"`)
	version, _, _ := strings.Cut(rest, `"`)
	return version
}

// IsServed reports whether this agent serves the version.
func IsServed(version int) bool { return version >= 1 && version <= Latest }

// IsOutdated reports whether new bootstraps have a later version.
func (f Features) IsOutdated() bool { return f.Version < Latest }

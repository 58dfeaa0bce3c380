package callstats

import (
	"regexp"
	"strings"
	"time"
)

// Names in the telemetry that sidecars send to their agent over the ADS connection. The sidecar's bootstrap and
// listeners configure the telemetry, and agent/internal/calls consumes it.
//
//	metrics service     counter    calls.total{call}          calls to a method: gRPC, gRPC-Web, Connect and transcoded JSON
//	                    histogram  calls.duration{call}       successful calls of one flush interval, in microseconds
//	                    histogram  calls.duration_ms{call}    all other calls, in milliseconds
//	                    counter    calls.http{call}           other HTTP requests
//	                    counter    calls.open{call}           calls in flight, once per OpenCallInterval
//	                    counter    calls.connections.total    see StatConnections, also for cluster statistics
//	                    gauge      server.uptime              detects Envoy restarts
//	access log service  log "calls": every failed call, and the percentage RuntimeTap of the others
//	                    log CounterLogName: replaces the calls.* statistics without the stats logger
//	RTDS                RuntimeTap, in the resource that RuntimeResource names
//
// Counters are cumulative since the sidecar started. A counter that was idle for [EvictionInterval] may reset to 0.
const (
	StatScope    = "calls"
	StatTotal    = "calls.total"
	StatDuration = "calls.duration"
	// StatDurationCut is in milliseconds, because Envoy has no microsecond duration for calls that were interrupted,
	// for example by their deadline.
	StatDurationCut = "calls.duration_ms"
	StatHTTP        = "calls.http"
	// StatOpenCalls counts the calls that have not ended. The code in its tag is the HTTP
	// status, or 0 before the response has begun.
	StatOpenCalls = "calls.open"
	StatUptime    = "server.uptime"               // in seconds
	StatMemory    = "server.memory_physical_size" // in bytes
	// TagCall is the only tag of these counters and histograms. Its value is a [CallTag].
	TagCall       = "call"
	AccessLogName = "calls"
	// RuntimeTap is the runtime key for the percentage of all calls that a sidecar sends to the access log service.
	RuntimeTap = "fingerpost.tap"
	// RuntimeLayer is the name prefix of runtime (RTDS) resources; see [RuntimeResource].
	RuntimeLayer = "fingerpost"
	// EndpointMetadata is the endpoint metadata namespace that contains EndpointOwner. That field is the NAMESPACE/NAME
	// of the pod's owner, such as "shop/cart-7d9c5f6b8".
	EndpointMetadata = "fingerpost"
	EndpointOwner    = "owner"
	// EncryptedSuffix is appended to the owner of an endpoint that is called with mTLS. A separate tag would cost CPU
	// time on every call.
	EncryptedSuffix = "+tls"
	// FallbackOwner is the owner of the ClusterIP fallback.
	FallbackOwner = "+fallback"
	// ReentryOwner is the owner of a sidecar's own listener. A call that was sent there is counted on its second pass.
	ReentryOwner = "+reentry"
	// RecentAddress is the address of the listener that only takes second passes. Their source address stands for the
	// local address of their first pass.
	RecentAddress = "127.0.0.2"
)

// Units of the latency histograms. Sidecars report the bucket bounds as [Bounds] converted to these units.
const (
	DurationUnit    = time.Microsecond // of StatDuration
	DurationCutUnit = time.Millisecond // of StatDurationCut
)

const (
	// FlushInterval is the interval between messages to the metrics service.
	FlushInterval = 5 * time.Second
	// OpenCallInterval is the interval at which each call in flight adds to [StatOpenCalls].
	OpenCallInterval = time.Second
	// EvictionInterval limits how long a sidecar keeps unused counters, such as those of a deleted revision. Envoy
	// stops reporting a counter after it has been idle for up to one interval, and deletes it after a further full
	// interval; the counter then restarts at 0. The value is not a multiple of common job schedules, so that a periodic
	// caller does not return at the moment of eviction.
	EvictionInterval = 47 * time.Minute
	// MaxSeries is the maximum number of counters in a sidecar. Envoy drops further series.
	MaxSeries = 5000
	// MaxHistograms is the maximum number of histograms in a sidecar, at about 10 kB each. Further series have no
	// latency.
	MaxHistograms = 1500
)

// ConnectPath is a regular expression for the paths of non-gRPC requests that count as calls to a method. It requires a
// package and a capitalized service, so that the unbounded paths of a REST API do not match.
const ConnectPath = `/([A-Za-z_]\w*\.)+[A-Z]\w*/[A-Za-z_]\w*`

var connectPath = regexp.MustCompile("^" + ConnectPath + "$")

// IsConnectPath reports whether a path without a query matches [ConnectPath].
func IsConnectPath(path string) bool { return connectPath.MatchString(path) }

// RuntimeResource returns the name of the runtime resource of a pod.
func RuntimeResource(pod string) string { return RuntimeLayer + "/" + pod }

// CallTag is the tag of the outbound call metrics. The fields share one tag, because each extra tag adds 1% to the
// sidecar's CPU time per call.
type CallTag struct {
	// Code is the numeric gRPC or HTTP status. It has the form "HTTP 404" for a Connect call, and in bootstrap
	// version 3 for a failed call that was transcoded from JSON. If the caller canceled a gRPC call (flag DR), it is
	// empty or 2 (UNKNOWN).
	Code    string
	Flags   string // comma-separated Envoy response flags
	Owner   string // NAMESPACE/NAME of the endpoint's owner, see [EndpointMetadata]
	Cluster string // empty if the call has none
	Path    string // as sent by the caller, truncated to 320 bytes; none for plain HTTP; see also [ResponseTag]
	// Original is the redirect address and port of a call that fell back to its original destination.
	Original string
}

// OriginalMark precedes [CallTag.Original] in the flags.
const OriginalMark = ",@"

// String returns CODE|FLAGS[,@ORIGINAL]|OWNER|CLUSTER|PATH. The path is last, because callers control its content.
func (t CallTag) String() string {
	if t.Original != "" {
		t.Flags += OriginalMark + t.Original
	}
	return strings.Join([]string{t.Code, t.Flags, t.Owner, t.Cluster, t.Path}, "|")
}

// ParseCallTag is the inverse of [CallTag.String]. Envoy writes "-" for a call without flags.
func ParseCallTag(text string) (t CallTag) {
	parseTag(text, &t.Code, &t.Flags, &t.Owner, &t.Cluster, &t.Path)
	flags, original, _ := strings.Cut(t.Flags, OriginalMark)
	t.Flags = strings.ReplaceAll(flags, "-", "") // Envoy writes a dash for each part that is empty
	t.Original = original
	return t
}

// ResponseTag describes a response. It replaces the query in the [CallTag.Path] of each call
// that is not OK, because the status that Envoy infers is right only for native gRPC.
type ResponseTag struct {
	Code          string // HTTP status, or 0
	TrailerStatus string // grpc-status in the trailers
	HeaderStatus  string // grpc-status in the headers
	OriginalPath  string // the first character of the request header that the transcoder sets
	ContentType   string // truncated to 17 bytes
}

// AppendTo returns the path with the fields as its query. Being last, they cannot shift the fields of a [CallTag].
func (t ResponseTag) AppendTo(path string) string {
	return path + "?" + strings.Join([]string{t.Code, t.TrailerStatus, t.HeaderStatus, t.OriginalPath, t.ContentType}, ",")
}

var responseTagForm = regexp.MustCompile(`^(\d*),-?([^,]*),-?([^,]*),(.?),(.*)$`) // "-" is a missing value

// ParseResponseTag returns the tag that [ResponseTag.AppendTo] added to a path, or false if there is none.
func ParseResponseTag(path string) (ResponseTag, bool) {
	_, query, _ := strings.Cut(path, "?")
	m := responseTagForm.FindStringSubmatch(query)
	if m == nil {
		return ResponseTag{}, false
	}
	return ResponseTag{m[1], m[2], m[3], m[4], m[5]}, true
}

const (
	// CounterLogName is the access log that replaces the counters under [StatScope] if a sidecar cannot use Envoy's stats
	// logger. Each entry is one increment. Its only custom tag has the counter's name as the key, and the counter's
	// [TagCall] as the value.
	CounterLogName = "fingerpost-counters"
	// StatLogsDropped counts the access log entries that Envoy dropped because the agent read too slowly.
	StatLogsDropped = "access_logs.grpc_access_log.logs_dropped"
)

// The access log in which a sidecar lists its open inbound tunnels, so that the agent can close those that are no longer
// allowed.
const (
	TunnelLogName = "fingerpost-tunnels"
	// RuntimeTunnelLog is the runtime key that turns the log on (100) or off (0, the default).
	RuntimeTunnelLog = "fingerpost.tunnels"
	// TunnelLogInterval is the interval between the entries for one tunnel. It also replaces
	// [OpenStreamInterval], because a listener has only one interval.
	TunnelLogInterval = 5 * time.Second
	// TunnelCallerNames is the filter state with the comma-separated DNS names in the caller's certificate.
	TunnelCallerNames = "fingerpost.names"
)

// PreviousAttemptsHeader marks the retries and hedges of a gRPC library (gRFC A6). The log [AccessLogName] has all calls
// with it, because a successful hedge explains why the first attempt was canceled.
const PreviousAttemptsHeader = "grpc-previous-rpc-attempts"

// The log [AccessLogName] has further evidence for the load balancer.
const (
	// RuntimeSlowFrom is the runtime key for the duration, in milliseconds, from which a sidecar logs every call.
	// RuntimeFastUpTo must be one less, because Envoy cannot negate a filter.
	RuntimeSlowFrom, RuntimeFastUpTo = "fingerpost.slow_from_ms", "fingerpost.fast_up_to_ms"
	// AttemptsMetadata is the dynamic metadata namespace of AttemptsKey, which lists the IP:PORT of a call's attempts, in
	// order and separated by commas. Only clusters that hedge, or retry calls that a server has started, set it.
	AttemptsMetadata, AttemptsKey = "fingerpost.attempts", "endpoints"
)

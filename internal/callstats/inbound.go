package callstats

import (
	"strings"
	"time"
)

// Counters for inbound mTLS calls. Their [TagCall] tag is an [InboundTag]. Each counter has its own scope with a limit
// of [MaxInboundSeries] series, so that calls to invented methods cannot crowd out calls that the server handled.
const (
	StatInbound  = StatScope + ".inbound."
	StatServed   = StatInbound + "served"   // calls that were OK, or not gRPC
	StatRejected = StatInbound + "rejected" // gRPC calls that got UNIMPLEMENTED or PERMISSION_DENIED
	StatFailed   = StatInbound + "failed"   // other gRPC calls, and streams that are still open
	// StatRefused additionally counts the calls that a policy denied or a rate limit rejected. Its tag has no caller or
	// path, so it never reaches the limit.
	StatRefused = StatInbound + "refused"
	// StatInboundTunnels counts each tunnel when it is accepted or rejected, and then while it is open. Its name does not
	// begin with StatInbound, which is the prefix of the counters of requests.
	StatInboundTunnels = StatScope + ".inbound_tunnels"

	MaxInboundSeries = 2000
	// OpenStreamInterval is the interval at which a sidecar counts streams that are still open, which may last for
	// weeks.
	OpenStreamInterval = time.Minute
)

// InboundTag is the tag of the inbound call counters. Only the last three fields are set for successful calls.
type InboundTag struct {
	LogType  string // DownstreamPeriodic or TcpPeriodic for a stream or tunnel that is still open
	Code     string // numeric gRPC status
	Flags    string // Envoy's response flags
	Enforced string // decision of the enforced policies: allowed or denied
	Shadow   string // decision of the shadow-mode policies
	Caller   string // from the verified client certificate; see authz.FormatCaller
	Path     string // truncated to 320 bytes; empty for non-gRPC requests; for a tunnel, the port if it is declared
}

// String joins the fields with "|". The path is last, because callers control its content.
func (t InboundTag) String() string {
	return strings.Join([]string{t.LogType, t.Code, t.Flags, t.Enforced, t.Shadow, t.Caller, t.Path}, "|")
}

// ParseInboundTag is the inverse of [InboundTag.String]. Envoy writes "-" for missing values.
func ParseInboundTag(text string) (t InboundTag) {
	fields := []*string{&t.LogType, &t.Code, &t.Flags, &t.Enforced, &t.Shadow, &t.Caller, &t.Path}
	for i, value := range strings.SplitN(text, "|", len(fields)) {
		if value != "-" {
			*fields[i] = value
		}
	}
	return t
}

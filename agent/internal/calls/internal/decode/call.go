// Package decode converts the reports of sidecars to typed records: an access log entry to a [Call], and a metrics
// message to a [Flush]. It has no state, and accepts arbitrary input.
package decode

import (
	"fmt"
	"net/netip"
	"time"

	accesslog "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// Call is a decoded access log entry. Its strings are as the client sent them; see [Sanitize].
type Call struct {
	Protocol   Protocol
	IsHTTP2    bool
	HTTPMethod string
	Authority  string
	Path       string // without the query string, which may contain secrets
	RequestURI string // with the query string
	// IsLaterAttempt is set for a retry or a hedge of the caller's gRPC library. Sidecars log all of these.
	IsLaterAttempt bool
	// The caller has sent a part of the request body, and has ended the request.
	HasRequestData, HasWholeRequest bool

	Local    netip.Addr // the address at which the sidecar accepted the call
	Cluster  string
	Endpoint netip.AddrPort // invalid if none was chosen, or if the agent responded through unknown.sock
	Attempts int
	Tried    []netip.Addr // the endpoints of all attempts, if there were several

	Start    time.Time
	Duration time.Duration
	Timeout  time.Duration // the caller's, or 0
	// AttemptStart is the time from Start until the last attempt was sent, or 0 unless WasSent is set.
	AttemptStart time.Duration
	// FirstResponse is the time from AttemptStart to the endpoint's response headers, or 0 unless HasResponse is set.
	FirstResponse time.Duration
	// The last attempt got a connection, was written to it, and got response headers.
	WasConnected, WasSent, HasResponse bool
	// HasResponseData is set if the caller received a part of the endpoint's response body.
	HasResponseData bool

	// Counted is the outcome in the sidecar's counters, which do not know the deadline.
	Counted Outcome
	// Status is what the caller saw. It differs from Counted.Status if a gRPC or Connect call passed its deadline.
	Status string
	// Reason is refined by the agent if it depends on more than the entry, as for [Abandoned].
	Reason callstats.Reason
	// Code is the gRPC code if HasGRPCStatus is set, or else usually HTTPStatus, which is 0 without a response.
	Code          uint16
	HTTPStatus    uint32
	HasGRPCStatus bool
	Message       string // the gRPC status message

	PassedDeadline  bool // the caller or the server ended the call at its Timeout
	LostConnection  bool // the endpoint closed the connection
	WasShed         bool // by this sidecar
	IsSample        bool // logged only because of sampling, a tap, its duration or IsLaterAttempt
	LooksLikeStream bool // the request or the response stayed open for most of the call
}

// ParseCalls decodes access log entries.
func ParseCalls(entries ...*accesslog.HTTPAccessLogEntry) []*Call {
	calls := make([]*Call, len(entries))
	for i, e := range entries {
		c := &Call{}
		c.setRequest(e)
		c.setDestination(e.GetCommonProperties())
		c.setTimes(e.GetCommonProperties())
		c.setOutcome(e)
		calls[i] = c
	}
	return calls
}

func (c *Call) setRequest(e *accesslog.HTTPAccessLogEntry) {
	request := e.GetRequest()
	c.Protocol, c.IsHTTP2 = protocolOf(request), e.GetProtocolVersion() == accesslog.HTTPAccessLogEntry_HTTP2
	c.HTTPMethod, c.Authority = request.GetRequestMethod().String(), request.GetAuthority()
	c.RequestURI, c.Path = request.GetPath(), WithoutQuery(request.GetPath())
	c.IsLaterAttempt = request.GetRequestHeaders()[callstats.PreviousAttemptsHeader] != ""
	c.HasRequestData = request.GetRequestBodyBytes() > 0
	if headers := request.GetRequestHeaders(); c.Protocol == Connect {
		c.Timeout = parseTimeout(headers["connect-timeout-ms"] + "m")
	} else {
		c.Timeout = parseTimeout(headers["grpc-timeout"])
	}
}

func (c *Call) setDestination(common *accesslog.AccessLogCommon) {
	c.Local = localAddress(common)
	c.Cluster, c.Endpoint = common.GetUpstreamCluster(), parseAddress(common.GetUpstreamRemoteAddress())
	c.WasConnected = common.GetUpstreamLocalAddress() != nil
	tried := common.GetMetadata().GetFilterMetadata()[callstats.AttemptsMetadata].GetFields()[callstats.AttemptsKey]
	c.Attempts, c.Tried = int(common.GetUpstreamRequestAttemptCount()), parseAttempts(tried.GetStringValue())
}

// minStreamTime is how long a request or response must stay open for its call to look like a stream.
const minStreamTime = 100 * time.Millisecond

func (c *Call) setTimes(common *accesslog.AccessLogCommon) {
	c.Start, c.Duration = common.GetStartTime().AsTime(), common.GetDuration().AsDuration()
	sent, headers := common.GetTimeToFirstUpstreamTxByte(), common.GetTimeToFirstUpstreamRxByte()
	c.AttemptStart, c.WasSent, c.HasResponse = sent.AsDuration(), sent != nil, headers != nil
	requesting, responding := c.Duration, time.Duration(0)
	if end := common.GetTimeToLastRxByte(); end != nil {
		requesting = end.AsDuration()
		c.HasWholeRequest = true
	}
	if c.HasResponse {
		c.FirstResponse, responding = max(headers.AsDuration()-c.AttemptStart, 0), c.Duration-headers.AsDuration()
	}
	c.LooksLikeStream = max(requesting, responding) > max(minStreamTime, c.Duration/2)
}

func (c *Call) setOutcome(e *accesslog.HTTPAccessLogEntry) {
	common, end := e.GetCommonProperties(), endingOf(e, c.Protocol)
	c.Counted, c.IsSample = end.outcome(), end.isSample()
	c.Code, c.HTTPStatus = statusNumber(e.GetResponse()), end.httpStatus
	if c.HasGRPCStatus = end.grpcStatus != ""; c.HasGRPCStatus {
		c.Message = grpcMessage(e.GetResponse())
	}
	c.HasResponseData = c.HasResponse && e.GetResponse().GetResponseBodyBytes() > 0
	c.LostConnection = common.GetResponseFlags().GetUpstreamConnectionTermination() || hasAnyFlag(cutOf(common), "UC")
	c.WasShed = common.GetResponseFlags().GetUpstreamOverflow() && end.flags == callstats.Shed

	c.PassedDeadline = callstats.HasReachedDeadline(c.Duration, c.Timeout) && c.Counted.MayBeDeadline()
	seen := c.Counted
	if c.PassedDeadline && c.Protocol != PlainHTTP {
		seen.Status = callstats.StatusDeadlineExceeded
	}
	c.Status, c.Reason = seen.Status, seen.Reason(common.GetUpstreamTransportFailureReason())
	if size := e.GetRequest().GetRequestHeadersBytes(); size > usualMetadataLimit && c.wasDroppedByServer() {
		c.Reason.Detail = fmt.Sprintf("the request had %d KiB of metadata, and many servers allow only %d KiB",
			size>>10, usualMetadataLimit>>10)
	}
}

// usualMetadataLimit is the default limit of most gRPC libraries, in bytes.
const usualMetadataLimit = 8 << 10

// wasDroppedByServer reports whether the server ended the call without a response or an explanation.
func (c *Call) wasDroppedByServer() bool {
	switch c.Reason.Code {
	case callstats.ReasonServerClosed, callstats.ReasonServerReset, callstats.ReasonServerProtocolError:
		return !c.HasResponse && c.Reason.Detail == ""
	}
	return false
}

// WasRespondingAtDeadline reports whether the call had delivered response data when it ended at its caller's deadline.
func (c *Call) WasRespondingAtDeadline() bool { return c.PassedDeadline && c.HasResponseData }

// WasCanceled reports whether the caller ended the call before a deadline that the sidecar knew.
func (c *Call) WasCanceled() bool {
	return c.Status == callstats.StatusCancelled && !c.HasGRPCStatus && callerCanceled(c.Counted.Flags)
}

// CountedPath returns the path that the call's counter has.
func (c *Call) CountedPath() string {
	if c.Protocol == PlainHTTP {
		return ""
	}
	return c.Path
}

// Verdict returns how the call counts in a success rate.
func (c *Call) Verdict() callstats.Verdict { return callstats.VerdictOf(c.Status, c.Reason) }

// HasOpenResponse reports whether the response stayed open for longer than that of a unary call usually does.
func (c *Call) HasOpenResponse() bool {
	return c.HasResponse && c.Duration-c.AttemptStart-c.FirstResponse > minStreamTime
}

package calls

import (
	"net/netip"
	"strconv"
	"strings"
	"time"

	accesslog "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/fingerpost/fingerpost/agent/internal/balance"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// minStreamTime is how long a request or response must stay open for its call to look like a stream.
const minStreamTime = 100 * time.Millisecond

// isSample reports whether an access log entry is for a call that the sidecar sends only because of sampling, a tap or
// its duration. It mirrors the filter of the sidecar's access log.
//
// Bootstrap version 3 sends all gRPC-Web calls, which count as samples too.
func isSample(e *accesslog.HTTPAccessLogEntry) bool {
	end := endingOf(e)
	switch {
	case end.grpcStatus != "":
		return end.grpcStatus == "0"
	case end.flags != "" || end.httpStatus == 0:
		return false
	case end.protocol == grpcCall:
		return end.hasStatusInBody()
	}
	return !callstats.IsFailure(end.status())
}

// balancerCall converts an access log entry for the load balancer. sampled is the result of [isSample]. It returns
// false if no pod got the call, unless it was shed.
func balancerCall(e *accesslog.HTTPAccessLogEntry, sampled bool) (balance.Call, bool) {
	common, request := e.GetCommonProperties(), e.GetRequest()
	addr, err := netip.ParseAddr(common.GetUpstreamRemoteAddress().GetSocketAddress().GetAddress())
	switch {
	case len(common.GetUpstreamCluster()) > 2*maxText:
		return balance.Call{}, false
	case common.GetResponseFlags().GetUpstreamOverflow() && endingOf(e).flags == callstats.Shed:
		return balance.Call{Cluster: common.GetUpstreamCluster(), Outcome: balance.Shed}, true
	case err != nil:
		return balance.Call{}, false
	}
	total := common.GetDuration().AsDuration()
	c := balance.Call{
		Cluster: common.GetUpstreamCluster(), Addr: addr.Unmap(), Method: withoutQuery(request.GetPath()),
		End: common.GetStartTime().AsTime().Add(total),
		// Earlier attempts, and the wait for an on-demand cluster, are not this pod's fault.
		Duration: total - common.GetTimeToFirstUpstreamTxByte().AsDuration(),
		Total:    total,
		Deadline: timeoutOf(request),
		Sampled:  sampled,
	}
	if protocolOf(request) == plainHTTP || len(request.GetPath()) > maxText {
		c.Method = request.GetRequestMethod().String()
	}
	if headers := common.GetTimeToFirstUpstreamRxByte(); headers != nil {
		c.FirstResponse = max(headers.AsDuration()-common.GetTimeToFirstUpstreamTxByte().AsDuration(), 0)
	}
	isLong := func(d time.Duration) bool { return d > max(minStreamTime, total/2) }
	since := func(t *durationpb.Duration) time.Duration {
		if t == nil {
			return 0
		}
		return total - t.AsDuration()
	}
	requestEnd := common.GetTimeToLastRxByte()
	c.LooksLikeStream = isLong(since(common.GetTimeToFirstUpstreamRxByte())) ||
		isLong(requestEnd.AsDuration()) || requestEnd == nil && isLong(total)
	if !c.Sampled {
		c.Outcome = failedOutcome(e)
	} else if e.GetResponse().GetResponseCode().GetValue() >= 400 {
		c.Outcome = balance.Rejected
	}
	if c.Outcome == balance.Rejected {
		c.Status = statusNumber(e.GetResponse())
	}
	return c, true
}

// statusNumber returns a response's gRPC code, or else its HTTP status.
func statusNumber(response *accesslog.HTTPResponseProperties) uint16 {
	if code, err := strconv.ParseUint(grpcCode(response), 10, 8); err == nil {
		return uint16(code)
	}
	return uint16(response.GetResponseCode().GetValue())
}

// failedOutcome classifies a call that the sidecar reported as failed.
func failedOutcome(e *accesslog.HTTPAccessLogEntry) balance.Outcome {
	end := endingOf(e)
	flags := end.flags
	call := callstats.Call{
		Seconds:  e.GetCommonProperties().GetDuration().AsDuration().Seconds(),
		Deadline: timeoutOf(e.GetRequest()).Seconds(),
		Status:   end.status(),
	}
	switch {
	case flags == callstats.RateLimited:
		return balance.RateLimited
	case callstats.IsRejection(flags):
		return balance.Neutral
	case call.Status == callstats.StatusDeadlineExceeded, hasPassedDeadline(&call, flags), strings.Contains(flags, "UT"):
		return balance.TimedOut
	case call.Status == callstats.StatusCancelled:
		return balance.Canceled
	case strings.Contains(flags, "UO") && e.GetCommonProperties().GetTimeToFirstUpstreamRxByte() == nil:
		return balance.Neutral // the sidecar's own limit
	case callstats.IsFailure(call.Status):
		return balance.Failed
	case (end.grpcStatus != "" || end.httpStatus >= 400) && (flags == "" || flags == "URX"):
		return balance.Rejected
	}
	return balance.Neutral
}

// mayBalance reports whether a caller's reports may affect load balancing.
func (r *Receiver) mayBalance(c *caller) bool {
	return r.o.Observe != nil && c != nil && c.pod != "" && (c.authenticated || !r.o.RequireAuthentication)
}

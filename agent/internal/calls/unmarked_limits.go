package calls

import (
	"net/http"

	accesslog "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	"google.golang.org/grpc/codes"

	"github.com/fingerpost/fingerpost/agent/internal/balance"
)

// excuseRateLimit keeps a call that may have exceeded a rate limit from counting against its pod. Sidecars that predate
// raw tunnels do not report the mark of a rejection either, so only the status is known.
func (r *Receiver) excuseRateLimit(c *caller, e *accesslog.HTTPAccessLogEntry, call *balance.Call) {
	if c.tlsPod == nil || c.tlsPod.AcceptsRawTunnels {
		return
	}
	if status := statusNumber(e.GetResponse()); status != uint16(codes.ResourceExhausted) && status != http.StatusTooManyRequests {
		return
	}
	if pod := r.o.Store.At(call.Addr); pod != nil && len(pod.RateLimits) > 0 {
		call.Outcome, call.Status, call.Sampled = balance.RateLimited, 0, false
	}
}

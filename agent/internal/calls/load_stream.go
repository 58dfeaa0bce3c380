package calls

import (
	"context"
	"time"

	lrs "github.com/envoyproxy/go-control-plane/envoy/service/load_stats/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/fingerpost/fingerpost/internal/dataplane/grpclibrary"
	"github.com/fingerpost/fingerpost/internal/notify"
)

// An interval changes once it is off by intervalSlack. It shrinks only after shrinkAfter.
const intervalSlack, shrinkAfter = 1.4, 30 * time.Second

var (
	errOverdrawn   = status.Error(codes.ResourceExhausted, "this pod's load reports exceed its share of the agent")
	errNewInterval = status.Error(codes.Unavailable, "the load reporting interval has changed; reconnect")
	errNoDiscovery = status.Error(codes.Unavailable, "the connection has no ADS stream")
)

// StreamLoadStats receives the load reports of a proxyless client. The server needs [Receiver.TrackDiscovery].
func (r *Receiver) StreamLoadStats(g lrs.LoadReportingService_StreamLoadStatsServer) error {
	st, err := r.openStream(g.Context())
	if err != nil {
		return err
	}
	defer r.closeStream(st)
	running, end := context.WithCancelCause(context.WithoutCancel(st.ctx))
	go func() { end(r.receiveLoads(st, g, end)) }() // the stream's context ends with the handler
	select {
	case <-running.Done():
		return context.Cause(running)
	case <-st.closing:
		notify.Sleep(st.ctx, r.closeDelay())
		return errClosing
	}
}

// receiveLoads reads reports until the stream fails, and sets their interval. end makes the stream fail.
func (r *Receiver) receiveLoads(
	st *stream, g lrs.LoadReportingService_StreamLoadStatsServer, end func(error),
) error {
	m, err := g.Recv()
	if err != nil {
		return err
	}
	st.identify(m.GetNode())
	st.isRoundRobin = !grpclibrary.HasLeastRequest(m.GetNode())
	library := grpclibrary.Of(m.GetNode())
	if library.KeepsReportStream {
		go func() {
			if r.waitDiscoveryEnded(st.ctx) {
				end(errNoDiscovery)
			}
		}()
	}
	owner := st.key
	r.updateCaller(st, false)
	if r.mayBalance(st.caller) {
		owner = st.caller.Pod
	}
	budget := r.o.LoadReports.Open(owner)
	defer budget.Close()

	var interval time.Duration
	var setAt time.Time
	var pace readPace
	for ; err == nil; m, err = g.Recv() {
		wasQueued := pace.admit(st.ctx, interval)
		if budget.IsOverdrawn() {
			return errOverdrawn
		}
		entries := r.addLoads(st, m, interval, wasQueued)
		wanted := max(budget.Count(entries), library.MinReportInterval)
		ratio := interval.Seconds() / wanted.Seconds()
		mustGrow := ratio < 1/intervalSlack
		mayShrink := ratio > intervalSlack && time.Since(setAt) > shrinkAfter
		if wasQueued || !mustGrow && !mayShrink { // a new interval can end the stream, and its queue with it
			continue
		}
		if interval > 0 && library.KeepsFirstInterval {
			return errNewInterval
		}
		interval, setAt = wanted, time.Now()
		response := &lrs.LoadStatsResponse{SendAllClusters: true, LoadReportingInterval: durationpb.New(interval)}
		if err := g.Send(response); err != nil {
			return err
		}
	}
	return err
}

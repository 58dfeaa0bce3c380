package calls

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	accesslogservice "github.com/envoyproxy/go-control-plane/envoy/service/accesslog/v3"
	metricsservice "github.com/envoyproxy/go-control-plane/envoy/service/metrics/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/xds/ads"
)

const (
	// maxStreams bounds the streams of all sidecars, maxCallerStreams those of one pod: an Envoy has one for its metrics,
	// and one more for each of its worker threads.
	maxStreams, maxCallerStreams = 8 << 10, 512
	// maxWaiting bounds the reports of one stream that wait until they can be counted. Totals lose nothing by it.
	maxWaiting = 4
	// identityTimeout is how long reports wait until the pod of an authenticated caller is known.
	identityTimeout = 20 * time.Second
	// retryInterval is how often a stream looks whether reports that wait can be counted.
	retryInterval = 200 * time.Millisecond
)

var errClosing = status.Error(codes.Unavailable, "the agent is stopping or has a successor; connect again")

// stream is an open stream of a sidecar. The goroutine that serves it owns its fields.
type stream struct {
	ctx     context.Context
	began   time.Time
	key     string          // by which streams are bounded
	nodeID  string          // as the sidecar sends it
	caller  *caller         // nil: not known yet
	waiting []*flush        // not counted yet, the oldest first
	done    chan struct{}   // closed when the stream has ended
	closing <-chan struct{} // closed when it has to end
}

// streams are the open streams. Receiver.mu guards them.
type streams struct {
	open     map[*stream]struct{}
	byCaller map[string]int
	refuse   bool          // new streams are refused
	closing  chan struct{} // closed to end the open streams
	spread   time.Duration // in which they end
}

func newStreams() streams {
	return streams{open: map[*stream]struct{}{}, byCaller: map[string]int{}, closing: make(chan struct{})}
}

func (r *Receiver) openStream(ctx context.Context) (*stream, error) {
	if err := r.o.Authorize(ctx); err != nil {
		return nil, err
	}
	identity := ads.CallerOf(ctx)
	st := &stream{ctx: ctx, began: time.Now(), key: identity.Pod, done: make(chan struct{})}
	if st.key == "" {
		st.key = fmt.Sprint(identity.Network)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	s := &r.streams
	switch {
	case s.refuse:
		return nil, errClosing
	case len(s.open) >= maxStreams || s.byCaller[st.key] >= maxCallerStreams:
		return nil, status.Errorf(codes.ResourceExhausted, "%d streams with reports of calls are open, of this client %d", len(s.open), s.byCaller[st.key])
	}
	st.closing = s.closing
	s.open[st] = struct{}{}
	s.byCaller[st.key]++
	return st, nil
}

func (r *Receiver) closeStream(st *stream) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.streams.open, st)
	if r.streams.byCaller[st.key]--; r.streams.byCaller[st.key] == 0 {
		delete(r.streams.byCaller, st.key)
	}
	if r.state != nil {
		r.state.detach(st)
		notify.Wake(r.wake)
	}
	close(st.done)
}

// CloseStreams ends the open streams, each at a random moment within spread, saves the totals, and leaves them to the
// agent that holds the sockets now. It is called for each socket that this agent has released.
func (r *Receiver) CloseStreams(ctx context.Context, spread time.Duration) {
	r.mu.Lock()
	r.streams.refuse, r.streams.spread = true, spread
	close(r.streams.closing)
	r.streams.closing = make(chan struct{})
	open := slices.Collect(maps.Keys(r.streams.open))
	r.mu.Unlock()
	for _, st := range open {
		select {
		case <-st.done:
		case <-ctx.Done():
		}
	}
	r.release()
}

func (r *Receiver) closeDelay() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.streams.spread <= 0 {
		return 0
	}
	return rand.N(r.streams.spread)
}

// StreamMetrics receives the counters and latencies of a sidecar.
func (r *Receiver) StreamMetrics(g metricsservice.MetricsService_StreamMetricsServer) error {
	return serve(r, g, func(st *stream, m *metricsservice.StreamMetricsMessage) {
		st.identify(m.GetIdentifier().GetNode())
		if len(m.GetEnvoyMetrics()) > 0 {
			st.waiting = append(st.waiting, parseFlush(m, time.Now()))
		}
		r.countWaiting(st, false)
	})
}

// StreamAccessLogs receives single calls of a sidecar.
func (r *Receiver) StreamAccessLogs(g accesslogservice.AccessLogService_StreamAccessLogsServer) error {
	return serve(r, g, func(st *stream, m *accesslogservice.StreamAccessLogsMessage) {
		st.identify(m.GetIdentifier().GetNode())
		r.addSingleCalls(st, m.GetHttpLogs().GetLogEntry())
	})
}

// identify keeps the id of the node, which a stream's first message alone has.
func (st *stream) identify(node *corev3.Node) {
	const maxNodeID = 1 << 10
	if id := node.GetId(); st.nodeID == "" && len(id) <= maxNodeID {
		st.nodeID = id
	}
}

// serve reads the messages of a stream until it ends. It reads on whatever else the agent does: Envoy keeps what is
// not read, without a bound. While reports wait, handle is called without a message every retryInterval.
func serve[M, A any](r *Receiver, g grpc.ClientStreamingServer[M, A], handle func(*stream, *M)) error {
	st, err := r.openStream(g.Context())
	if err != nil {
		return err
	}
	defer r.closeStream(st)
	defer r.countLast(st)
	// The goroutine ends when the handler has returned, since Recv then fails.
	messages, failed := make(chan *M), make(chan error, 1)
	go func() {
		for {
			m, err := g.Recv()
			if err != nil {
				failed <- err
				return
			}
			select {
			case messages <- m:
			case <-st.done:
				return
			}
		}
	}()
	closing := st.closing
	var stop <-chan time.Time
	for {
		var retry <-chan time.Time
		if len(st.waiting) > 0 {
			retry = time.After(retryInterval)
		}
		select {
		case m := <-messages:
			handle(st, m)
		case <-retry:
			handle(st, nil)
		case err := <-failed:
			if errors.Is(err, io.EOF) {
				return g.SendAndClose(new(A))
			}
			return err
		case <-closing:
			closing, stop = nil, time.After(r.closeDelay())
		case <-stop:
			return errClosing
		}
	}
}

// countLast counts the last reports of a stream that has ended. If the predecessor of this agent has not saved yet, it waits
// for that.
func (r *Receiver) countLast(st *stream) {
	timeout := time.After(lockTimeout)
	for {
		r.countWaiting(st, true)
		if len(st.waiting) == 0 {
			return
		}
		select {
		case <-time.After(retryInterval):
		case <-timeout:
			return
		case <-st.closing:
			return
		}
	}
}

// countWaiting counts the reports of a stream that wait, if the caller is known and this agent counts. When the stream
// ends, the caller is whom the sidecar claims to be.
func (r *Receiver) countWaiting(st *stream, ends bool) {
	if len(st.waiting) == 0 {
		return
	}
	if st.caller == nil {
		st.caller = r.identifyCaller(st, ends || time.Since(st.began) > identityTimeout)
	} else if !st.caller.authenticated {
		// It may be by now. Then it is the pod that it has claimed to be.
		if c := r.identifyCaller(st, false); c != nil && c.authenticated && c.pod == st.caller.pod {
			st.caller = c
		}
	}
	for st.caller != nil && len(st.waiting) > 0 && r.count(st, st.waiting[0], ends) {
		st.waiting = st.waiting[1:]
	}
	if len(st.waiting) > maxWaiting {
		// The first one says since when the stream waits, the last one has the totals.
		st.waiting = slices.Delete(st.waiting, 1, 2)
	}
}

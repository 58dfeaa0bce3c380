package calls

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	accesslogservice "github.com/envoyproxy/go-control-plane/envoy/service/accesslog/v3"
	metricsservice "github.com/envoyproxy/go-control-plane/envoy/service/metrics/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/attribution"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/cancellation"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/ledger"
	"github.com/fingerpost/fingerpost/internal/budget/intake"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/ejection"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

const (
	// maxNamespaceStreams limits the streams of a namespace, and of all unauthenticated clients together.
	// maxCallerStreams limits them per pod. An Envoy opens one for metrics and one per access log and worker thread.
	maxNamespaceStreams, maxCallerStreams = 8 << 10, 512
	// maxLogEntries limits an access log message. Envoy sends its entries once they have 16 KiB.
	maxLogEntries = 8 << 10
	// maxWaiting limits the queued reports per stream. Counters are cumulative, so dropping a report loses no calls.
	maxWaiting = 4
	// identityTimeout is how long reports are queued while the caller's pod is unknown.
	identityTimeout = 20 * time.Second
	// startTimeout is how long reports are queued while the agent is starting.
	startTimeout = 20 * time.Second
	// retryInterval is how often a stream retries its queued reports.
	retryInterval = 200 * time.Millisecond
)

var errClosing = status.Error(codes.Unavailable, "the agent is stopping or being replaced; reconnect")

// stream is an open stream from a sidecar. Its fields are owned by the goroutine that serves it.
type stream struct {
	ctx       context.Context
	began     time.Time
	key       string              // key for the per-caller limit
	namespace string              // of the authenticated pod, or empty
	nodeID    string              // as sent by the sidecar
	caller    *attribution.Caller // nil until identified
	waiting   []*decode.Flush     // queued reports, oldest first
	done      chan struct{}       // closed when the stream has ended
	closing   <-chan struct{}     // closed to make the stream end

	source   ledger.Stream // shared with the ledger
	failures connectionFailures
	hedges   cancellation.Hedges
	holding  *intake.Holding // see chargeKept

	logsCounters bool // the metrics stream of a sidecar with [resources.Client.CounterLog]
	isRoundRobin bool // the load reports of a library without least request
}

// streams tracks the open streams. Receiver.mu guards it.
type streams struct {
	open        map[*stream]struct{}
	byCaller    map[string]int
	byNamespace map[string]int
	refuse      bool          // reject new streams
	closing     chan struct{} // closed to end the open streams
	spread      time.Duration // period over which they are closed
}

func newStreams() streams {
	return streams{
		open:        map[*stream]struct{}{},
		byCaller:    map[string]int{},
		byNamespace: map[string]int{},
		closing:     make(chan struct{}),
	}
}

func (r *Receiver) openStream(ctx context.Context) (*stream, error) {
	if err := r.o.Authorize(ctx); err != nil {
		return nil, err
	}
	identity := ads.CallerOf(ctx)
	st := &stream{ctx: ctx, began: time.Now(), key: identity.Pod, done: make(chan struct{}), holding: intake.NewHolding(ctx)}
	st.namespace, _, _ = strings.Cut(identity.Pod, "/")
	if st.key == "" {
		st.key = fmt.Sprint(identity.Network)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	s := &r.streams
	switch {
	case s.refuse:
		return nil, errClosing
	case s.byNamespace[st.namespace] >= maxNamespaceStreams || s.byCaller[st.key] >= maxCallerStreams:
		return nil, status.Errorf(codes.ResourceExhausted,
			"too many call metrics streams: %d from this namespace, %d from this client",
			s.byNamespace[st.namespace], s.byCaller[st.key])
	}
	st.closing = s.closing
	s.open[st] = struct{}{}
	s.byCaller[st.key]++
	s.byNamespace[st.namespace]++
	return st, nil
}

func (r *Receiver) closeStream(st *stream) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.streams.open, st)
	if r.streams.byCaller[st.key]--; r.streams.byCaller[st.key] == 0 {
		delete(r.streams.byCaller, st.key)
	}
	r.streams.byNamespace[st.namespace]--
	if r.streams.byNamespace[st.namespace] == 0 {
		delete(r.streams.byNamespace, st.namespace)
	}
	if r.ledger != nil {
		r.ledger.Detach(&st.source)
		notify.Wake(r.wake)
	}
	close(st.done)
}

// CloseStreams closes each open stream at a random time within spread, saves the totals, and hands them over to the
// agent that now holds the sockets. It is called for each socket that this agent releases.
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
	sender := &stream{}
	defer func() {
		if c := sender.caller; c != nil && c.Pod != "" && !c.Authenticated {
			r.NoteUnrecorded(callstats.Silent{Client: c.Pod, Reason: Unauthenticated})
		}
	}()
	return serve(r, g, func(st *stream, m *metricsservice.StreamMetricsMessage) {
		sender = st
		st.identify(m.GetIdentifier().GetNode())
		if node := m.GetIdentifier().GetNode(); node != nil {
			st.logsCounters = resources.UsesCounterLog(node)
		}
		if len(m.GetEnvoyMetrics()) > 0 {
			st.enqueue(decode.ParseFlush(m, time.Now()))
			r.addCountedFailures(st, m.GetEnvoyMetrics())
		}
		r.countWaiting(st, false)
		if r.mayBalance(st.caller) {
			r.o.Observe(st.caller.Pod)
		}
	})
}

// StreamAccessLogs receives a sidecar's individual calls, its counter log, its connection failures, or its open tunnels.
func (r *Receiver) StreamAccessLogs(g accesslogservice.AccessLogService_StreamAccessLogsServer) error {
	var logName string // only the first message has it
	sender := &stream{ctx: g.Context()}
	err := serve(r, logStream{g}, func(st *stream, m *accesslogservice.StreamAccessLogsMessage) {
		sender = st
		st.identify(m.GetIdentifier().GetNode())
		logName = cmp.Or(logName, fmt.Sprintf("%.100s", m.GetIdentifier().GetLogName()))
		switch entries := slices.DeleteFunc(m.GetHttpLogs().GetLogEntry(), decode.IsRestarted); logName {
		case callstats.TunnelLogName:
			r.addOpenTunnels(st, entries)
		case ejection.LogName:
			r.addLoggedFailures(st, decode.ParseCalls(entries...))
		case callstats.CounterLogName:
			r.addLoggedCounts(st, entries, false)
		default:
			calls := decode.ParseCalls(entries...)
			r.addFutileWaits(st, calls)
			r.addSingleCalls(st, calls)
		}
	})
	// There were too many streams, or a message was too large.
	if status.Code(err) == codes.ResourceExhausted && (logName == "" || logName == callstats.CounterLogName) {
		r.addLoggedCounts(sender, nil, true)
	}
	return err
}

// logStream rejects messages with more than maxLogEntries.
type logStream struct {
	accesslogservice.AccessLogService_StreamAccessLogsServer
}

func (g logStream) Recv() (*accesslogservice.StreamAccessLogsMessage, error) {
	m, err := g.AccessLogService_StreamAccessLogsServer.Recv()
	if n := len(m.GetHttpLogs().GetLogEntry()); n > maxLogEntries {
		return nil, status.Errorf(codes.ResourceExhausted,
			"too many access log entries in one message: %d, maximum is %d; flush the log more often", n, maxLogEntries)
	}
	return m, err
}

// identify saves the node ID, which only a stream's first message contains.
func (st *stream) identify(node *corev3.Node) {
	const maxNodeID = 1 << 10
	if id := node.GetId(); st.nodeID == "" && id != "" && len(id) <= maxNodeID {
		st.nodeID = id
		if err := intake.Identify(st.ctx, intake.TenantOf(ads.CallerOf(st.ctx).Pod, id)); err != nil {
			st.holding.Fail(err)
		}
	}
}

// chargeKept charges the reports that the stream keeps to its namespace. It returns a gRPC status error if they do not fit.
func (st *stream) chargeKept() error {
	const totalBytes = 48
	bytes := totalBytes*len(st.failures.totals) + st.hedges.Size() + st.source.LastFlush.Size()
	for _, f := range st.waiting {
		bytes += f.Size()
	}
	return st.holding.Set(bytes)
}

func (st *stream) enqueue(f *decode.Flush) {
	st.source.Received(f)
	st.waiting = append(st.waiting, f)
}

// serve reads a stream's messages until it ends. It keeps reading regardless of the agent's state, because Envoy
// buffers unread messages without limit. While reports are queued, it calls handle with a nil message every
// retryInterval.
func serve[M, A any](r *Receiver, g grpc.ClientStreamingServer[M, A], handle func(*stream, *M)) error {
	st, err := r.openStream(g.Context())
	if err != nil {
		return err
	}
	defer r.closeStream(st)
	defer r.countLast(st)
	// The goroutine exits once the handler returns, because Recv then fails.
	messages, handled, failed := make(chan *M), make(chan struct{}, 1), make(chan error, 1)
	go func() {
		for {
			m, err := g.Recv()
			if err != nil {
				failed <- err
				return
			}
			select {
			case messages <- m:
				<-handled // a message is charged until the next receive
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
			handled <- struct{}{}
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
		if err := st.chargeKept(); err != nil {
			st.waiting = nil // otherwise countLast could keep them uncharged; counters are cumulative
			return err
		}
	}
}

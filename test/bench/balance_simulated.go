package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"sync/atomic"
	"time"

	accesslog "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	accesslogservice "github.com/envoyproxy/go-control-plane/envoy/service/accesslog/v3"
	metricsservice "github.com/envoyproxy/go-control-plane/envoy/service/metrics/v3"
	runtimev3 "github.com/envoyproxy/go-control-plane/envoy/service/runtime/v3"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
)

const (
	// simulatedRate is the calls per second of each simulated sidecar. Real Envoys would need over 20 cores for a node.
	simulatedRate = 2000
	// startInterval is the time between the starts of two sidecars. A new sidecar reports all its calls at first.
	startInterval  = 200 * time.Millisecond
	simulationStep = 50 * time.Millisecond
	// Envoy sends its access log entries at this interval, or as soon as they reach this size in bytes.
	logInterval, logSize = 500 * time.Millisecond, 16 << 10
	// Slow calls have their own log, with this interval.
	slowLogInterval = 100 * time.Millisecond
)

// simulateSidecars starts one real sidecar and records it. It then starts the simulated sidecars one after another, as
// pods would start.
func (u *setup) simulateSidecars(ctx context.Context) error {
	socket := rig.SocketsIn(u.agents[0].dir).ADS
	recorderSocket := filepath.Join(filepath.Dir(socket), "recorder.sock")
	r, err := u.startRecorder(recorderSocket, socket)
	if err != nil {
		return err
	}
	if err := u.addSidecar(ctx, recorderSocket, 0, 0); err != nil {
		return err
	}
	for began := time.Now(); time.Since(began) < callstats.FlushInterval+time.Second; {
		if err := invoke(ctx, u.callers[0], call{method: getMethod}); err != nil {
			return err
		}
	}
	recorded := r.recording()
	if recorded.metrics == nil {
		return errors.New("the recorded sidecar sent no metrics")
	}

	ctx, cancel := context.WithCancel(ctx)
	u.onStop(cancel)
	for i := range u.scenario.simulated {
		s := &simulatedSidecar{recording: recorded, pod: callerName(0, 1+i), samples: &u.samples}
		go func() {
			if err := s.run(ctx, socket); ctx.Err() == nil {
				u.fail(fmt.Errorf("simulated sidecar %s: %w", s.pod, err))
			}
		}()
		if err := sleep(ctx, startInterval); err != nil {
			return err
		}
	}
	return nil
}

// simulatedSidecar replays a recording as if it made simulatedRate calls per second. Like Envoy, it reports the
// percentage of them that the agent sets by RTDS, and all slow calls.
type simulatedSidecar struct {
	recording
	pod     string
	filter  atomic.Pointer[logFilter]
	samples *atomic.Int64 // counts the reported calls
}

// logFilter holds the runtime values that select the calls to report.
type logFilter struct {
	percent  float64
	slowFrom float64 // in milliseconds; 0 means that no call is slow
}

// selector reports whether a call belongs in an access log.
type selector func(*logFilter, time.Duration) bool

func (f *logFilter) isSlow(d time.Duration) bool {
	return f.slowFrom > 0 && milliseconds(d) >= f.slowFrom
}
func (f *logFilter) isSample(d time.Duration) bool {
	return !f.isSlow(d) && 100*rand.Float64() < f.percent
}

// run returns when ctx is canceled or a stream fails.
func (s *simulatedSidecar) run(ctx context.Context, socket string) error {
	conn, err := client.Dial(socket)
	if err != nil {
		return err
	}
	defer conn.Close()
	s.node = proto.CloneOf(s.node)
	s.node.Id = "shop/" + s.pod
	s.filter.Store(&logFilter{})
	streams, ctx := errgroup.WithContext(ctx)
	streams.Go(func() error { return s.followRuntime(ctx, conn) })
	streams.Go(func() error { return s.sendMetrics(ctx, conn) })
	streams.Go(func() error { return s.sendCalls(ctx, conn, logInterval, (*logFilter).isSample) })
	streams.Go(func() error { return s.sendCalls(ctx, conn, slowLogInterval, (*logFilter).isSlow) })
	return streams.Wait()
}

func (s *simulatedSidecar) followRuntime(ctx context.Context, conn *grpc.ClientConn) error {
	ads, err := client.Open(ctx, conn, client.Options{Node: s.node, Delta: true})
	if err != nil {
		return err
	}
	defer ads.Close()
	for _, t := range []xds.Type{xds.Cluster, xds.Endpoint} {
		for _, request := range s.subscriptions {
			if request.TypeUrl == t.URL() {
				err = errors.Join(err, ads.Subscribe(t, request.ResourceNamesSubscribe...))
			}
		}
	}
	name := callstats.RuntimeResource(s.pod)
	if err := errors.Join(err, ads.Subscribe(xds.Runtime, name)); err != nil {
		return err
	}
	for range ads.Responses() {
		var runtime runtimev3.Runtime
		if resource, ok := ads.Resources(xds.Runtime)[name]; ok {
			if err := resource.Body.UnmarshalTo(&runtime); err != nil {
				return err
			}
		}
		fields := runtime.GetLayer().GetFields()
		s.filter.Store(&logFilter{
			percent:  fields[callstats.RuntimeTap].GetNumberValue(),
			slowFrom: fields[callstats.RuntimeSlowFrom].GetNumberValue(),
		})
	}
	return ads.Err()
}

func (s *simulatedSidecar) sendMetrics(ctx context.Context, conn *grpc.ClientConn) error {
	stream, err := metricsservice.NewMetricsServiceClient(conn).StreamMetrics(ctx)
	if err != nil {
		return err
	}
	m := proto.CloneOf(s.metrics)
	m.Identifier = &metricsservice.StreamMetricsMessage_Identifier{Node: s.node}
	for began := time.Now(); ; m.Identifier = nil {
		uptime := time.Since(began).Seconds()
		for _, family := range m.EnvoyMetrics {
			for _, metric := range family.Metric {
				metric.TimestampMs = proto.Int64(time.Now().UnixMilli())
				switch family.GetName() {
				case callstats.StatUptime:
					metric.Gauge.Value = proto.Float64(uptime)
				case callstats.StatTotal:
					metric.Counter.Value = proto.Float64(uptime * simulatedRate)
				}
			}
		}
		if err := errors.Join(stream.Send(m), sleep(ctx, callstats.FlushInterval)); err != nil {
			return err
		}
	}
}

func (s *simulatedSidecar) sendCalls(ctx context.Context, conn *grpc.ClientConn, every time.Duration, logs selector) error {
	stream, err := accesslogservice.NewAccessLogServiceClient(conn).StreamAccessLogs(ctx)
	if err != nil {
		return err
	}
	identifier := &accesslogservice.StreamAccessLogsMessage_Identifier{Node: s.node, LogName: callstats.AccessLogName}
	var batch []*accesslog.HTTPAccessLogEntry
	size := 0
	flush := func() error {
		if len(batch) == 0 {
			return nil
		}
		s.samples.Add(int64(len(batch)))
		m := &accesslogservice.StreamAccessLogsMessage{
			Identifier: identifier,
			LogEntries: &accesslogservice.StreamAccessLogsMessage_HttpLogs{
				HttpLogs: &accesslogservice.StreamAccessLogsMessage_HTTPAccessLogEntries{LogEntry: batch},
			},
		}
		identifier, batch, size = nil, nil, 0
		return stream.Send(m)
	}
	// While a send blocks, the ticker drops steps, as Envoy drops entries.
	step, interval := time.NewTicker(simulationStep), time.NewTicker(every)
	defer step.Stop()
	defer interval.Stop()
	for err == nil {
		select {
		case <-ctx.Done():
			err = ctx.Err()
		case <-interval.C:
			err = flush()
		case <-step.C:
			for _, entry := range s.sampleStep(logs) {
				if batch, size = append(batch, entry), size+proto.Size(entry); size >= logSize {
					err = errors.Join(err, flush())
				}
			}
		}
	}
	return err
}

// sampleStep returns the entries for the logged calls of one step. It returns none if the recorded sidecar sampled
// nothing.
func (s *simulatedSidecar) sampleStep(logs selector) (entries []*accesslog.HTTPAccessLogEntry) {
	if len(s.entries) == 0 {
		return nil
	}
	filter := s.filter.Load()
	for range int(simulatedRate * simulationStep / time.Second) {
		if entry := s.entries[rand.IntN(len(s.entries))]; logs(filter, entry.CommonProperties.Duration.AsDuration()) {
			entry = proto.CloneOf(entry)
			common := entry.CommonProperties
			common.StartTime = timestamppb.New(time.Now().Add(-common.Duration.AsDuration()))
			entries = append(entries, entry)
		}
	}
	return entries
}

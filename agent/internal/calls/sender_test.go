package calls

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	metricsservice "github.com/envoyproxy/go-control-plane/envoy/service/metrics/v3"
	dto "github.com/prometheus/client_model/go"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/testing/testseed"
)

// reporter is an Envoy that makes ten calls per flush.
type reporter struct {
	started, clock time.Time
	total          uint64
}

func newReporter() *reporter { return &reporter{started: time.Now(), clock: time.Now()} }

// open returns a stream with the next flushes. The agent reads each one after a delay, and never before it is sent.
func (e *reporter) open(flushes int, delay func() time.Duration) *delayedMetrics {
	s := &delayedMetrics{replayedMetrics{pod: "shop/web-0"}, delay}
	for range flushes {
		e.clock, e.total = e.clock.Add(callstats.FlushInterval), e.total+10
		uptime := metricOf(callstats.StatUptime, "", e.clock.Sub(e.started).Seconds())
		uptime.Metric[0].TimestampMs = new(e.clock.UnixMilli())
		s.messages = append(s.messages, &metricsservice.StreamMetricsMessage{EnvoyMetrics: []*dto.MetricFamily{
			uptime, metricOf(callstats.StatTotal, "0|-|shop/cart|shop/a.B|/a.B/Get", float64(e.total)),
		}})
	}
	return s
}

func noDelay() time.Duration { return 0 }

type delayedMetrics struct {
	replayedMetrics
	delay func() time.Duration
}

func (s *delayedMetrics) Recv() (*metricsservice.StreamMetricsMessage, error) {
	if len(s.messages) > 0 {
		time.Sleep(time.Until(time.UnixMilli(s.messages[0].GetEnvoyMetrics()[0].GetMetric()[0].GetTimestampMs())))
	}
	time.Sleep(s.delay())
	return s.replayedMetrics.Recv()
}

// readAll serves the streams concurrently, and returns the node's total.
func readAll(t *testing.T, r *Receiver, streams ...metricsservice.MetricsService_StreamMetricsServer) uint64 {
	t.Helper()
	var wg sync.WaitGroup
	for _, s := range streams {
		wg.Go(func() {
			if err := r.StreamMetrics(s); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	return sumOfCalls(r.ledger)
}

// An Envoy abandons its connections to a hung agent, which later reads all of them at once.
func TestBacklogOfSeveralStreamsIsCountedOnce(t *testing.T) {
	for name, c := range map[string]struct{ hang, maxDelay time.Duration }{
		"control":       {},
		"hang":          {time.Minute, 0},
		"hang and load": {time.Minute, time.Second},
		"long stalls":   {time.Minute, 22 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			var wrong []uint64
			for seed := range uint64(200) {
				synctest.Test(t, func(t *testing.T) {
					r, _ := newCountingReceiver(false)
					e := newReporter()
					var streams []metricsservice.MetricsService_StreamMetricsServer
					for i := range 2 + seed%3 {
						rng := testseed.Rand(seed, i)
						delay := func() time.Duration { return time.Duration(rng.Float64() * float64(c.maxDelay)) }
						streams = append(streams, e.open(1+rng.IntN(2*maxWaiting), delay))
					}
					time.Sleep(c.hang)
					if readAll(t, r, streams...) != e.total {
						wrong = append(wrong, seed)
					}
				})
			}
			if len(wrong) > 0 {
				t.Errorf("the total is wrong for %d seeds, starting with %d", len(wrong), wrong[0])
			}
		})
	}
}

func TestSuccessorIgnoresAnOlderStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := newCountingReceiver(false)
		e := newReporter()
		older := e.open(2, noDelay)
		readAll(t, r, e.open(2, noDelay))
		r.ledger = r.ledger.Close(time.Now()).Restore(r.o.Series, time.Now())
		if got := readAll(t, r, older, e.open(1, noDelay)); got != e.total {
			t.Errorf("got %d calls, want %d", got, e.total)
		}
	})
}

func TestCountingContinuesAfterTheClockIsSetBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := newCountingReceiver(false)
		e := newReporter()
		e.clock = e.clock.Add(time.Hour)
		readAll(t, r, &e.open(2, noDelay).replayedMetrics)
		e.clock = time.Now()
		if got := readAll(t, r, e.open(2, noDelay)); got != e.total {
			t.Errorf("got %d calls, want %d", got, e.total)
		}
	})
}

func TestConcurrentEnvoysAreNotTakenForABacklog(t *testing.T) {
	for seed := range uint64(100) {
		synctest.Test(t, func(t *testing.T) {
			r, _ := newCountingReceiver(false)
			var streams []metricsservice.MetricsService_StreamMetricsServer
			for i := range uint64(3) {
				rng := testseed.Rand(seed, i)
				delay := func() time.Duration { return time.Duration(rng.IntN(300)) * time.Millisecond }
				time.Sleep(delay())
				streams = append(streams, newReporter().open(6, delay))
			}
			if got := readAll(t, r, streams...); got != 180 {
				t.Errorf("seed %d: got %d calls, want 180", seed, got)
			}
		})
	}
}

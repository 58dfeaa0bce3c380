package calls

import (
	"testing"
	"testing/synctest"
	"time"

	accesslog "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	service "github.com/envoyproxy/go-control-plane/envoy/service/accesslog/v3"
	metricsservice "github.com/envoyproxy/go-control-plane/envoy/service/metrics/v3"
	dto "github.com/prometheus/client_model/go"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/syncstate"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
)

// lingeringMetrics is a stream that stays open for a while after its messages.
type lingeringMetrics struct {
	replayedMetrics
	linger time.Duration
}

func (s *lingeringMetrics) Recv() (*metricsservice.StreamMetricsMessage, error) {
	if len(s.messages) == 0 {
		time.Sleep(s.linger)
	}
	return s.replayedMetrics.Recv()
}

func TestReportsWaitForTheAgentToStart(t *testing.T) {
	for name, c := range map[string]struct {
		linger time.Duration
		starts bool
	}{
		"open stream":                  {time.Minute, true},
		"closed stream":                {0, true},
		"open stream and hung start":   {time.Minute, false},
		"closed stream and hung start": {0, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, _ := newCountingReceiver(false)
				ended := make(chan error)
				r.o.Stages = syncstate.New(nil, r.o.Store)
				s := &lingeringMetrics{replayedMetrics{pod: "shop/web-0"}, c.linger}
				s.messages = []*metricsservice.StreamMetricsMessage{{EnvoyMetrics: []*dto.MetricFamily{
					metricOf(callstats.StatUptime, "", 0),
					metricOf(callstats.StatTotal, "0|-|shop/cart|shop/a.B|/a.B/Get", 2),
				}}}
				go func() { ended <- r.StreamMetrics(s) }()

				time.Sleep(startTimeout / 2)
				callee := podtest.ServingPod("cart-0", "uid-cart", "10.0.0.9")
				callee.Namespace = "shop"
				podtest.OwnedBy("StatefulSet", "cart", "cart")(callee)
				r.o.Store.Upsert(kube.Convert(callee))
				if c.starts {
					r.o.Stages.MarkReady()
				} else {
					time.Sleep(startTimeout / 2)
				}
				time.Sleep(2 * retryInterval)
				rows := r.Report().Rows
				if len(rows) != 1 || rows[0].Callee.Workload != "StatefulSet/cart" || rows[0].Outcomes[0].Total != 2 {
					t.Errorf("got %+v, want 2 calls to StatefulSet/cart", rows)
				}
				if err := <-ended; err != nil {
					t.Error(err)
				}
			})
		})
	}
}

type fixedLogs struct {
	service.AccessLogService_StreamAccessLogsServer
	entries int
}

func (g fixedLogs) Recv() (*service.StreamAccessLogsMessage, error) {
	logs := &service.StreamAccessLogsMessage_HTTPAccessLogEntries{LogEntry: make([]*accesslog.HTTPAccessLogEntry, g.entries)}
	return &service.StreamAccessLogsMessage{LogEntries: &service.StreamAccessLogsMessage_HttpLogs{HttpLogs: logs}}, nil
}

func TestEntriesOfALogMessageAreBounded(t *testing.T) {
	for entries, want := range map[int]codes.Code{maxLogEntries: codes.OK, maxLogEntries + 1: codes.ResourceExhausted} {
		if _, err := (logStream{fixedLogs{entries: entries}}).Recv(); status.Code(err) != want {
			t.Errorf("%d entries: got %v, want %v", entries, err, want)
		}
	}
}

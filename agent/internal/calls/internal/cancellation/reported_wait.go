package cancellation

import (
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// ReportedWait is how long a method's successful calls in one flush usually took. It is less exact than the access log,
// but a busy sidecar may log no call of a rarely called method.
type ReportedWait struct {
	target uint64
	wait   time.Duration
}

// WaitsIn returns the waits in a flush's histograms.
func WaitsIn(f *decode.Flush) (waits []ReportedWait) {
	latencies := make(map[uint64]*callstats.Latency, len(f.Latencies))
	for i := range f.Latencies {
		latencies[f.Latencies[i].ID] = &f.Latencies[i].Latency
	}
	for i := range f.Counters {
		c := &f.Counters[i]
		l := latencies[c.ID]
		if l == nil || l.Count() == 0 {
			continue
		}
		if status := c.Outcome().Status; status == callstats.StatusOK || status == "HTTP 200" {
			waits = append(waits, ReportedWait{reportedTarget(c.Cluster, decode.WithoutQuery(c.Path)), estimateWait(l)})
		}
	}
	return waits
}

// reportedTarget is the [methodKey] target for a counter, which has no authority.
func reportedTarget(cluster, path string) uint64 { return decode.Hash("cluster", cluster, path) }

// estimateWait returns the mean, or the start of the 90th percentile's bucket if that is later. An interpolated
// percentile could exceed the caller's timeout.
func estimateWait(l *callstats.Latency) time.Duration {
	seconds, percentile := l.Seconds/float64(l.Count()), l.Quantile(0.9)
	for _, bound := range callstats.Bounds {
		if bound < percentile {
			seconds = max(seconds, bound)
		}
	}
	return time.Duration(min(seconds, forgetAfter.Seconds()) * float64(time.Second))
}

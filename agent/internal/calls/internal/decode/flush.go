package decode

import (
	"math"
	"time"

	metricsservice "github.com/envoyproxy/go-control-plane/envoy/service/metrics/v3"
	dto "github.com/prometheus/client_model/go"

	"github.com/fingerpost/fingerpost/agent/internal/calls/inbound"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

const (
	// MaxCounters limits the counters per report. A real sidecar has fewer: [callstats.MaxSeries], plus some for HTTP.
	MaxCounters = 2 * callstats.MaxSeries
	// MaxTag is the maximum tag length in bytes. No valid tag is longer.
	MaxTag = 1 << 11
	// maxCount is the largest integer that a float64 represents exactly.
	maxCount = 1 << 53
)

// Flush is one metrics message from a sidecar: its counters, and the latencies of calls since the previous flush.
type Flush struct {
	Started   int64     // start time of the Envoy process, in Unix seconds; 0 if not reported
	Uptime    int64     // in seconds
	Sent      int64     // in Unix milliseconds
	At        time.Time // when it was received
	Counters  []Counter
	Latencies []Histogram
	Inbound   []inbound.Counter

	StartedWithoutAgent bool

	Connections []ConnectionStat
	DroppedLogs uint64 // see [callstats.StatLogsDropped]
	Memory      uint64 // see [callstats.StatMemory]

	textBytes int // of the names and labels that the lists may refer to
}

// Size estimates the memory of a flush in bytes. f may be nil.
func (f *Flush) Size() int {
	const entryBytes = 256
	if f == nil {
		return 0
	}
	return f.textBytes + entryBytes*f.countEntries()
}

func (f *Flush) countEntries() int {
	return len(f.Counters) + len(f.Latencies) + len(f.Inbound) + len(f.Connections)
}

// Counter is a counter as received from a sidecar.
type Counter struct {
	Tags
	ID    uint64 // hash of the name and tags
	Total uint64
}

// Histogram is the latency histogram that belongs to a counter.
type Histogram struct {
	ID uint64 // the counter's id
	callstats.Latency
}

// ParseFlush parses a message. It skips values that a real Envoy would not send.
func ParseFlush(m *metricsservice.StreamMetricsMessage, now time.Time) *Flush {
	f := &Flush{At: now, Sent: now.UnixMilli()}
	for _, family := range m.GetEnvoyMetrics() {
		for _, metric := range family.GetMetric() {
			entries := f.countEntries()
			switch name := family.GetName(); name {
			case callstats.StatUptime:
				if up := metric.GetGauge().GetValue(); up >= 0 && up < maxCount {
					if ms := metric.GetTimestampMs(); ms > 0 {
						f.Sent = ms
					}
					f.Uptime, f.Started = int64(up), f.Sent/1000-int64(up)
				}
			case callstats.StatListenerTimeout:
				f.StartedWithoutAgent = metric.GetCounter().GetValue() > 0
			case callstats.StatMemory:
				f.Memory = uint64(metric.GetGauge().GetValue())
			case callstats.StatLogsDropped:
				f.DroppedLogs = uint64(metric.GetCounter().GetValue())
			case callstats.StatTotal, callstats.StatHTTP, callstats.StatOpenCalls:
				total := metric.GetCounter().GetValue()
				if !(total >= 1 && total < maxCount) || len(f.Counters) >= MaxCounters { // also rejects NaN
					continue
				}
				if t := ParseTags(metric.GetLabel(), name); t.Owner != callstats.ReentryOwner {
					f.Counters = append(f.Counters, Counter{t, t.CounterID(), uint64(total)})
				}
			case callstats.StatDuration, callstats.StatDurationCut:
				if h := metric.GetHistogram(); h.GetSampleCount() > 0 && h.GetSampleCount() < maxCount && len(f.Latencies) < MaxCounters {
					unit := callstats.DurationUnit
					if name == callstats.StatDurationCut {
						unit = callstats.DurationCutUnit
					}
					if t := ParseTags(metric.GetLabel(), name); t.Owner != callstats.ReentryOwner {
						f.Latencies = append(f.Latencies, Histogram{t.CounterID(), parseLatency(h, unit)})
					}
				}
			default:
				if c, ok := inbound.ParseCounter(name, metric); ok && len(f.Inbound) < inbound.MaxCounters {
					f.Inbound = append(f.Inbound, c)
				} else if s, ok := ParseConnectionStat(name, metric); ok && len(f.Connections) < MaxCounters {
					f.Connections = append(f.Connections, s)
				}
			}
			if f.countEntries() > entries {
				f.textBytes += len(family.GetName())
				for _, l := range metric.GetLabel() {
					f.textBytes += len(l.GetValue())
				}
			}
		}
	}
	return f
}

// Envoy truncates a duration to whole units, and sums the midpoints of bins with two significant digits. Below
// truncatedBelow units, those bins are narrower than a unit, so the sum lacks truncationLoss units per call on average.
const truncatedBelow, truncationLoss = 10, 0.45

// parseLatency converts a histogram with cumulative buckets.
func parseLatency(h *dto.Histogram, unit time.Duration) callstats.Latency {
	l := callstats.Latency{Buckets: make([]uint64, len(callstats.Bounds)+1)}
	scale := unit.Seconds()
	if sum := h.GetSampleSum() * scale; sum >= 0 && sum < maxCount {
		l.Seconds = sum
	}
	i, below := 0, uint64(0)
	for _, b := range h.GetBucket() {
		bound, n := b.GetUpperBound()*scale, min(b.GetCumulativeCount(), h.GetSampleCount())
		// Allow for rounding errors from the unit conversion.
		for i < len(callstats.Bounds) && callstats.Bounds[i] < bound*(1-1e-9) {
			i++
		}
		if n > below && !math.IsNaN(bound) {
			l.Buckets[i] += n - below
			if b.GetUpperBound() <= truncatedBelow {
				l.Seconds += float64(n-below) * truncationLoss * scale
			}
			below = n
		}
	}
	l.Buckets[len(callstats.Bounds)] += h.GetSampleCount() - below
	return l
}

// CountTimed returns the number of latency samples per counter. They cover the last flush interval.
func (f *Flush) CountTimed() map[uint64]uint64 {
	timed := map[uint64]uint64{}
	for i := range f.Latencies {
		timed[f.Latencies[i].ID] += f.Latencies[i].Count()
	}
	return timed
}

package calls

import (
	"math"
	"net/netip"
	"strings"
	"time"

	metricsservice "github.com/envoyproxy/go-control-plane/envoy/service/metrics/v3"
	dto "github.com/prometheus/client_model/go"

	"github.com/fingerpost/fingerpost/agent/internal/inbound"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

const (
	// maxCounters limits the counters per report. A real sidecar has fewer: [callstats.MaxSeries], plus some for HTTP.
	maxCounters = 2 * callstats.MaxSeries
	// maxTag is the maximum tag length in bytes. No valid tag is longer.
	maxTag = 1 << 11
	// maxCount is the largest integer that a float64 represents exactly.
	maxCount = 1 << 53
)

// flush is one metrics message from a sidecar: its counters, and the latencies of calls since the previous flush.
type flush struct {
	started   int64     // start time of the Envoy process, in Unix seconds; 0 if not reported
	uptime    int64     // in seconds
	sent      int64     // in Unix milliseconds
	at        time.Time // when it was received
	counters  []reported
	latencies []latency
	inbound   []inbound.Counter

	startedWithoutAgent bool

	described map[uint64]bool // see describedStreams

	connections []connectionStat
	denied      map[tcpCluster]bool // see [Receiver.deniedClusters]
	droppedLogs uint64              // see [callstats.StatLogsDropped]
	memory      uint64              // see [callstats.StatMemory]
	outbound    uint64              // number of new calls; set by state.add
	openStreams map[string]uint32   // by cluster; set by state.add

	// The fields below are set by withLoggedLocked.
	logged        map[uint64]uint64 // the increases of logged counters and connections, by id
	loggedInbound []inbound.Counter // with Added set
	undercounts   bool              // entries may be missing
}

// reported is a counter as received from a sidecar.
type reported struct {
	tags
	id    uint64 // hash of the name and tags
	total uint64
}

// latency is the latency histogram that belongs to a counter.
type latency struct {
	id uint64 // the counter's id
	callstats.Latency
}

// tags are the tags of a counter or histogram.
type tags struct {
	isHTTP, isOpen                    bool // of [callstats.StatHTTP] and [callstats.StatOpenCalls]
	cluster, path, code, flags, owner string
	// original is empty unless the calls fell back. It is then [callstats.CallTag.Original] and the original cluster.
	original string
}

// parseFlush parses a message. It skips values that a real Envoy would not send.
func parseFlush(m *metricsservice.StreamMetricsMessage, now time.Time) *flush {
	f := &flush{at: now, sent: now.UnixMilli()}
	for _, family := range m.GetEnvoyMetrics() {
		for _, metric := range family.GetMetric() {
			switch name := family.GetName(); name {
			case callstats.StatUptime:
				if up := metric.GetGauge().GetValue(); up >= 0 && up < maxCount {
					if ms := metric.GetTimestampMs(); ms > 0 {
						f.sent = ms
					}
					f.uptime, f.started = int64(up), f.sent/1000-int64(up)
				}
			case callstats.StatListenerTimeout:
				f.startedWithoutAgent = metric.GetCounter().GetValue() > 0
			case callstats.StatMemory:
				f.memory = uint64(metric.GetGauge().GetValue())
			case callstats.StatLogsDropped:
				f.droppedLogs = uint64(metric.GetCounter().GetValue())
			case callstats.StatTotal, callstats.StatHTTP, callstats.StatOpenCalls:
				total := metric.GetCounter().GetValue()
				if !(total >= 1 && total < maxCount) || len(f.counters) >= maxCounters { // also rejects NaN
					continue
				}
				t := parseTags(metric.GetLabel(), name)
				f.counters = append(f.counters, reported{t, t.id(), uint64(total)})
			case callstats.StatDuration, callstats.StatDurationCut:
				if h := metric.GetHistogram(); h.GetSampleCount() > 0 && h.GetSampleCount() < maxCount && len(f.latencies) < maxCounters {
					unit := callstats.DurationUnit
					if name == callstats.StatDurationCut {
						unit = callstats.DurationCutUnit
					}
					t := parseTags(metric.GetLabel(), name)
					f.latencies = append(f.latencies, latency{t.id(), parseLatency(h, unit)})
				}
			default:
				if c, ok := inbound.ParseCounter(name, metric); ok && len(f.inbound) < inbound.MaxCounters {
					f.inbound = append(f.inbound, c)
				} else if s, ok := parseConnectionStat(name, metric); ok && len(f.connections) < maxCounters {
					f.connections = append(f.connections, s)
				}
			}
		}
	}
	return f
}

// parseTags parses the labels of the statistic with the name.
func parseTags(labels []*dto.LabelPair, name string) tags {
	t := tags{isHTTP: name == callstats.StatHTTP, isOpen: name == callstats.StatOpenCalls}
	for _, l := range labels {
		if l.GetName() == callstats.TagCall && len(l.GetValue()) <= maxTag {
			c := callstats.ParseCallTag(l.GetValue())
			t.cluster, t.path, t.code, t.flags, t.owner = c.Cluster, c.Path, c.Code, callstats.KnownFlags(c.Flags), c.Owner
			if to, err := netip.ParseAddrPort(c.Original); err == nil {
				t.cluster, t.original = fallbackCluster(to.Addr()), c.Original+c.Cluster
			}
		}
	}
	code, json := strings.CutPrefix(t.code, "HTTP ")
	// With a response tag, "HTTP 0" must stay: without it, the counter would have the same id as one of gRPC-Web.
	if _, hasResponse := callstats.ParseResponseTag(t.path); (t.isHTTP || json) && !hasResponse && (len(code) != 3 || strings.Trim(code, "0123456789") != "") {
		t.code = ""
	}
	return t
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

// id identifies the counter within its sidecar. It is stable across agent restarts.
func (t *tags) id() uint64 {
	kind := "grpc"
	if t.isHTTP {
		kind = "http"
	} else if t.isOpen {
		kind = "open"
	}
	return hash(kind+t.original, t.cluster, t.path, t.code, t.owner, t.flags)
}

// hash returns the FNV-1a hash of the delimited texts. It is stable across processes.
func hash(texts ...string) uint64 {
	const offset, prime = 14695981039346656037, 1099511628211
	h := uint64(offset)
	for _, s := range texts {
		for i := range len(s) {
			h = (h ^ uint64(s[i])) * prime
		}
		h = (h ^ 0xff) * prime
	}
	return h
}

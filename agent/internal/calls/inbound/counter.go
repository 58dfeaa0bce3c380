// Package inbound aggregates the reports of sidecars with mTLS: received calls and tunnels per day, and failed
// handshakes.
//
//	metric ─ParseCounter─▶ Counter ─Totals.Update─▶ delta ─▶ Log ─▶ authz.Report
//
// Its types are not safe for concurrent use. Package calls guards them with its lock and saves them with its own
// totals, so each call is counted once even across agent restarts.
package inbound

import (
	"hash/fnv"
	"maps"
	"slices"
	"strings"
	"time"

	dto "github.com/prometheus/client_model/go"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

const (
	// MaxCounters is the maximum number of counters per report.
	MaxCounters = 5 * callstats.MaxInboundSeries
	maxTag      = 1 << 10 // bytes
	maxTotal    = 1 << 53 // the largest exact integer in a float64

	// evictedAfter is the idle time in seconds after which Envoy has evicted a counter.
	evictedAfter = int64((callstats.EvictionInterval + callstats.FlushInterval/2) / time.Second)
)

// Handshake is a category of TLS handshake failures.
type Handshake struct {
	Direction string `json:"direction"` // inbound or outbound
	Reason    string `json:"reason"`
}

// reasons maps Envoy's counter names to handshake failure reasons.
var reasons = map[string]string{
	"fail_verify_no_cert": "no_certificate",
	"fail_verify_error":   "untrusted", // expired, or signed by another CA
	"fail_verify_san":     "wrong_name",
	"connection_error":    "protocol", // includes the peer rejecting our certificate
}

// Handshakes returns all categories of handshake failures.
func Handshakes() (all []Handshake) {
	for _, reason := range reasons {
		all = append(all, Handshake{"inbound", reason}, Handshake{"outbound", reason})
	}
	return all
}

// Counter is a reported counter of calls, tunnels or failed handshakes.
type Counter struct {
	Handshake Handshake // zero for calls
	Total     uint64
	Added     uint64 // since the last report; set by [Totals.Update]

	id   uint64
	name string
	tag  callstats.InboundTag
}

// ParseCounter parses a metric. It returns false if the metric is invalid or not handled by this package.
func ParseCounter(name string, m *dto.Metric) (c Counter, ok bool) {
	var tag string
	if strings.HasPrefix(name, callstats.StatInbound) || name == callstats.StatInboundTunnels {
		tag = label(m, callstats.TagCall)
		c.tag = callstats.ParseInboundTag(tag)
	} else if c.Handshake, tag = parseHandshake(name, m); tag == "" {
		return c, false
	}
	id := fnv.New64a()
	_, _ = id.Write([]byte(name + "|" + tag))
	total := m.GetCounter().GetValue()
	c.id, c.name, c.Total = id.Sum64(), name, uint64(total)
	return c, total >= 1 && total < maxTotal && len(tag) <= maxTag
}

// parseHandshake also returns the listener or cluster, or "" if the metric is not about mTLS.
func parseHandshake(name string, m *dto.Metric) (h Handshake, of string) {
	scope, counter, _ := strings.Cut(name, ".ssl.")
	switch reason := reasons[counter]; {
	case reason == "":
	case strings.HasPrefix(scope, "listener"): // no other listener has TLS
		return Handshake{"inbound", reason}, scope
	case strings.Contains(label(m, "envoy.cluster_name"), "/"): // clusters that lead to the agent have no slash
		return Handshake{"outbound", reason}, label(m, "envoy.cluster_name")
	}
	return Handshake{}, ""
}

func label(m *dto.Metric, name string) string {
	if i := slices.IndexFunc(m.GetLabel(), func(l *dto.LabelPair) bool { return l.GetName() == name }); i >= 0 {
		return m.GetLabel()[i].GetValue()
	}
	return ""
}

// denied is Envoy's RBAC result for a call that no rule allows.
const denied = "denied"

// isOpen reports whether the counter is for streams that are still open.
func (c *Counter) isOpen() bool {
	return c.tag.LogType == "DownstreamPeriodic" || c.tag.LogType == "TcpPeriodic"
}

// Refusals returns how many of the added calls were denied, and how many would have been denied by a policy in shadow
// mode.
func (c *Counter) Refusals() (refused, shadow uint64) {
	switch {
	case c.name == callstats.StatRefused && c.tag.Enforced == denied:
		return c.Added, 0
	case c.tag.Shadow == denied && !c.isOpen():
		return 0, c.Added
	}
	return 0, 0
}

// RateLimited returns how many of the added calls a rate limit rejected.
func (c *Counter) RateLimited() uint64 {
	if c.name == callstats.StatRefused && slices.Contains(strings.Split(c.tag.Flags, ","), "RL") {
		return c.Added
	}
	return 0
}

// Totals holds the last reported totals of one Envoy process. The zero value is a new process.
type Totals struct {
	Uptime   int64            `json:"uptime"` // at the last report, in seconds
	Counters map[uint64]total `json:"counters"`
}

type total struct {
	Total  uint64 `json:"total"`
	Uptime int64  `json:"uptime"` // at the last report that had the counter
}

// Clone returns a copy.
func (t *Totals) Clone() Totals { return Totals{t.Uptime, maps.Clone(t.Counters)} }

// Update sets each counter's Added to its increase since the last report. It tracks at most room new counters, and
// reports whether all counters are tracked.
func (t *Totals) Update(counters []Counter, uptime int64, room int) (isComplete bool) {
	if t.Counters == nil {
		t.Counters = map[uint64]total{}
	}
	limit := min(len(t.Counters)+room, 2*MaxCounters)
	isComplete = true
	for i := range counters {
		c := &counters[i]
		last, known := t.Counters[c.id]
		switch {
		case !known && len(t.Counters) >= limit:
			isComplete = false
			continue // its total is counted once there is room
		case c.Total < last.Total, c.Total == last.Total && last.Uptime < t.Uptime: // Envoy reset the counter
			c.Added = c.Total
		default:
			c.Added = c.Total - last.Total
		}
		t.Counters[c.id] = total{c.Total, uptime}
	}
	t.Uptime = uptime
	maps.DeleteFunc(t.Counters, func(_ uint64, last total) bool { return uptime-last.Uptime > evictedAfter })
	return isComplete
}

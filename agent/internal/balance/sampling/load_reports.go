package sampling

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"sync"
	"time"
)

const (
	// MinReportInterval is no round number, or reports would always see a periodic caller at the same point.
	MinReportInterval = 97 * time.Millisecond
	maxReportInterval = 30 * time.Second
	// MaxBacklog is for how long a pod keeps its unused share, which pays for the reports that queue up in a stall.
	MaxBacklog = 5 * time.Minute
	// entryCost is the cost of a pod in a load report, in samples.
	entryCost = 0.2
	// reservedForReports is the part of the budget that proxyless clients keep if the sidecars need all of it.
	reservedForReports = nodeBudget / 4
)

// LoadReports is the part of a [Budget] for proxyless clients, which cannot sample but can report less often. It is safe
// for concurrent use.
type LoadReports struct {
	// mu guards the fields below, and those of each [LoadStream].
	mu      sync.Mutex
	streams map[*LoadStream]struct{}
	byPod   map[string]float64   // the cost of one report on each of a pod's streams, at the last division
	closed  map[string]float64   // the cost of each pod's last stream, which the next one starts with
	paidAt  map[string]time.Time // by pod; see [LoadStream.IsOverdrawn]
	share   float64              // the part of the budget that a pod may take
}

// LoadStream is a stream of load reports. A client can have one for each target.
type LoadStream struct {
	all  *LoadReports
	pod  string
	cost float64 // of a recent report
}

// NewLoadReports returns the load reports of a node without clients.
func NewLoadReports() *LoadReports {
	return &LoadReports{
		streams: map[*LoadStream]struct{}{}, closed: map[string]float64{}, paidAt: map[string]time.Time{}, share: nodeBudget,
	}
}

// Open adds a stream of a pod. The caller must close it.
func (r *LoadReports) Open(pod string) *LoadStream {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := &LoadStream{all: r, pod: pod, cost: max(r.closed[pod], messageCost)}
	r.streams[s] = struct{}{}
	return s
}

// Close removes the stream.
func (s *LoadStream) Close() {
	s.all.mu.Lock()
	defer s.all.mu.Unlock()
	delete(s.all.streams, s)
	s.all.closed[s.pod] = s.cost
}

// IsOverdrawn reports whether the pod has taken over twice its share for some time, as it could with ever new streams.
// Its reports must then be ignored.
func (s *LoadStream) IsOverdrawn() bool {
	s.all.mu.Lock()
	defer s.all.mu.Unlock()
	return time.Until(s.all.paidAt[s.pod]) >= maxReportInterval
}

// Count records a report with a number of entries, and returns the interval that the stream can afford.
func (s *LoadStream) Count(entries int) time.Duration {
	s.all.mu.Lock()
	defer s.all.mu.Unlock()
	cost := messageCost + entryCost*float64(entries)
	debt := max(time.Until(cmp.Or(s.all.paidAt[s.pod], time.Now())), -MaxBacklog)
	if debt < maxReportInterval && entries > 0 {
		s.all.paidAt[s.pod] = time.Now().Add(debt + time.Duration(cost/s.all.share/2*float64(time.Second)))
	}
	s.cost += (cost - s.cost) / 4
	seconds := max(s.all.byPod[s.pod], s.cost) / s.all.share
	return min(max(time.Duration(math.Round(seconds*1000))*time.Millisecond, MinReportInterval), maxReportInterval)
}

// demands returns the part of the budget that each pod would take at the shortest interval.
func (r *LoadReports) demands() (costs []float64, total float64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.paidAt, func(_ string, at time.Time) bool { return time.Since(at) > 2*MaxBacklog })
	maps.DeleteFunc(r.closed, func(pod string, _ float64) bool { return r.paidAt[pod].IsZero() })
	r.byPod = map[string]float64{}
	for s := range r.streams {
		r.byPod[s.pod] += s.cost
	}
	for _, cost := range r.byPod {
		cost /= MinReportInterval.Seconds()
		costs, total = append(costs, cost), total+cost
	}
	return costs, total
}

// divide sets the share. Pods that need less than an equal share leave the rest to the others.
func (r *LoadReports) divide(demands []float64, left float64) {
	slices.Sort(demands)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.share = max(left, reservedForReports)
	for i, demand := range demands {
		r.share = left / float64(len(demands)-i)
		left -= min(demand, r.share)
	}
}

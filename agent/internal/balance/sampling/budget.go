// Package sampling decides which successful calls each sidecar reports, and how many calls each report stands for.
// Only [LoadReports] is safe for concurrent use.
package sampling

import (
	"cmp"
	"slices"
	"time"
)

const (
	// nodeBudget, in samples per second, is shared by all clients, and bounds the agent's CPU time.
	nodeBudget = 400
	// A sidecar sends at most messageRate messages, each of which costs the agent as much as messageCost samples.
	messageRate, messageCost = 2, 8
	// divideInterval is the minimum time between two divisions of the budget.
	divideInterval = 250 * time.Millisecond
)

// SetFilter sets which successful calls the sidecar of a pod ("namespace/name") reports: a percentage, and all that take
// at least slow, unless that is 0.
type SetFilter func(pod string, percent int, slow time.Duration)

// Budget divides a node's samples between its sidecars and proxyless clients.
type Budget struct {
	LoadReports *LoadReports

	set       SetFilter
	samplers  map[string]*Sampler // by pod
	dividedAt time.Time
}

// NewBudget returns a budget without sidecars.
func NewBudget(set SetFilter) *Budget {
	return &Budget{LoadReports: NewLoadReports(), set: set, samplers: map[string]*Sampler{}}
}

// Add adds a pod's sidecar, which starts to sample with the next [Budget.Divide].
func (b *Budget) Add(pod string, now time.Time) *Sampler {
	b.samplers[pod], b.dividedAt = &Sampler{updatedAt: now, duty: 1}, time.Time{}
	return b.samplers[pod]
}

// Remove stops the sampling of a pod's sidecar.
func (b *Budget) Remove(pod string) {
	delete(b.samplers, pod)
	b.set(pod, 0, 0)
}

// costOf returns the part of the node's budget that a sidecar's samples take. affordable is its inverse.
func costOf(samples float64) float64 { return samples + messageCost*min(samples, messageRate) }

func affordable(cost float64) float64 { return max(cost/(1+messageCost), cost-messageCost*messageRate) }

// Divide updates the sidecars' filters. Sidecars that need less than an equal share leave the rest to the others. It
// returns the longest time until it must be called again.
func (b *Budget) Divide(now time.Time) time.Duration {
	if age := now.Sub(b.dividedAt); age < divideInterval {
		return divideInterval - age
	}
	b.dividedAt = now
	type demand struct {
		pod            string
		wanted, needed float64
	}
	demands := make([]demand, 0, len(b.samplers))
	for pod, s := range b.samplers {
		s.measure(now)
		wanted := s.wanted(now)
		demands = append(demands, demand{pod, wanted, min(wanted, s.rate.perSecond)})
	}
	slices.SortFunc(demands, func(a, b demand) int {
		return cmp.Or(cmp.Compare(a.needed, b.needed), cmp.Compare(a.pod, b.pod))
	})
	reports, total := b.LoadReports.demands()
	reserved := min(total, reservedForReports)
	left, next := nodeBudget-reserved, maxPause
	for i, d := range demands {
		share := affordable(left / float64(len(demands)-i))
		left -= costOf(min(d.needed, share))
		s := b.samplers[d.pod]
		if s.adjust(min(d.wanted, share), now) {
			b.set(d.pod, s.percent, s.slow)
		}
		if s.resumeAt.After(now) {
			next = min(next, max(s.resumeAt.Sub(now), divideInterval))
		}
	}
	b.LoadReports.divide(reports, left+reserved)
	return next
}

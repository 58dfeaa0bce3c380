package balance

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// halfMinute is the length of each of the two periods that a report covers.
const halfMinute = 30 * time.Second

// totals are a member's calls in one period.
type totals struct {
	calls, failures, rejected float64
	canceled, unseen          float64
	latency                   callstats.Latency
	proxyless                 callstats.ProxylessCalls
	// credit thins out the slow calls in latency, which are reported more often than the others.
	credit float64
}

func (t *totals) all() float64 { return t.calls + t.proxyless.Calls }

func (t *totals) add(s *sample) {
	t.calls += s.Calls
	if s.verdict == callstats.VerdictUnseen {
		t.unseen += s.Calls
	}
	switch {
	case s.outcome.isFailure(), s.verdict == callstats.VerdictFailure:
		t.failures += s.Calls
	case s.verdict == callstats.VerdictCanceled:
		t.canceled += s.Calls
	case s.outcome == Rejected:
		t.rejected += s.Calls
	case s.outcome == Succeeded:
		if t.credit += s.Samples() * oneIf(!s.isStream); t.credit < 0.5 {
			return
		}
		t.credit--
		if t.latency.Buckets == nil {
			t.latency.Buckets = make([]uint64, len(callstats.Bounds)+1)
		}
		bucket, _ := slices.BinarySearch(callstats.Bounds, s.duration.Seconds())
		t.latency.Buckets[bucket]++
		t.latency.Seconds += s.duration.Seconds()
	}
}

// rotate starts a new period of totals if the current one is over.
func (p *pool) rotate(now time.Time) {
	age := now.Sub(p.periods[1])
	if age < halfMinute {
		return
	}
	idle := age >= 2*halfMinute
	for _, m := range p.byAddr {
		if m.totals = [2]totals{m.totals[1]}; idle {
			m.totals[0] = totals{}
		}
	}
	for id, d := range p.departed {
		d.totals = [2]totals{d.totals[1]}
		if idle || d.totals[0].all() == 0 {
			delete(p.departed, id)
		}
	}
	if p.periods = [2]time.Time{p.periods[1], p.periods[1].Add(halfMinute)}; idle {
		p.periods = [2]time.Time{now, now}
	}
}

// seconds returns the time that the members' totals cover.
func (p *pool) seconds(now time.Time) float64 { return max(now.Sub(p.periods[0]).Seconds(), 1) }

// calls returns the number of calls in the members' totals.
func (p *pool) calls() (n float64) {
	for _, m := range p.byAddr {
		n += m.totals[0].all() + m.totals[1].all()
	}
	return n
}

// report implements [Balancer.Pools].
func (b *Balancer) report(now time.Time) []callstats.Pool {
	var reports []callstats.Pool
	for _, p := range b.pools {
		overload := p.reportOverload(now)
		p.rotate(now)
		if p.calls() == 0 && len(b.reportDeparted(p, now)) == 0 && p.demoted == 0 && overload == nil {
			continue
		}
		if now.Sub(p.loadedAt) > membersAge {
			b.refresh(p, now)
		}
		r := callstats.Pool{
			Node: b.o.Node, Namespace: p.id.Namespace, Port: p.id.Port, GRPCService: p.id.GRPCService, Seconds: p.seconds(now),
			Pods: make([]callstats.PoolPod, 0, len(p.members)), Departed: b.reportDeparted(p, now), Overload: overload,
		}
		if p.id.Service != (nodecache.Name{}) {
			r.Service = p.name()
		}
		for _, m := range p.members {
			pod := reportMember(m.PoolMember, m.totals)
			pod.Weight, pod.Demotion = p.explain(m)
			r.Pods = append(r.Pods, pod)
		}
		reports = append(reports, r)
	}
	slices.SortFunc(reports, func(a, b callstats.Pool) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Service, b.Service),
			cmp.Compare(a.Port, b.Port), cmp.Compare(a.GRPCService, b.GRPCService))
	})
	return reports
}

func reportMember(m resources.PoolMember, periods [2]totals) callstats.PoolPod {
	r := callstats.PoolPod{Address: m.Addr.String()}
	if pod := m.Pod; pod.Name != "" {
		r.Callee = callstats.Party{
			Namespace: pod.Namespace, Workload: format.Workload(pod.Workload.String(), pod.OwnerName), Pod: pod.Name,
		}
		_, r.Callee.Revision, _ = strings.Cut(pod.OwnerName, "/")
	}
	for _, t := range periods {
		r.Calls += t.calls
		r.Failures += t.failures
		r.Proxyless.Add(t.proxyless)
		r.Rejected += t.rejected
		r.Canceled += t.canceled
		r.Unseen += t.unseen
		r.Latency.Add(t.latency)
	}
	return r
}

package balance

import "math"

// realism is how servers and callers differ from stateless pods and equal callers. The zero value changes nothing.
type realism struct {
	// A new pod starts coldFactor times slower, and is warm after coldCalls calls. allCold includes the first pods.
	coldCalls, coldFactor float64
	allCold               bool
	// Each call reads one of cacheKeys keys, which a pod keeps for cacheTime. A miss takes missFactor times as long.
	cacheKeys             int
	cacheTime, missFactor float64
	// Calls wait until a pod has batchSize of them, or for batchWait.
	batchSize int
	batchWait float64
	// streaming makes all methods streams. With earlyHeaders, a pod responds before it does the work.
	streaming, earlyHeaders bool
	rateLimit               float64 // calls per second and pod

	cheap float64 // the share of the calls that go to cheapMethod, which skips the queue
	// The first sidecar can have its own deadline, send only invalid requests, or call only cheapMethod.
	firstDeadline                float64
	firstIsInvalid, firstIsCheap bool
	bursts                       bursts
}

const cheapMethod, cheapWork = 6, 0.0005

type simPod struct {
	workers    timeline[struct{}] // when each is free
	generation int
	startedAt  float64
	served     float64
	cached     []float64 // when each key expires
	batch      []*attempt
	refilledAt float64 // when the rate limit allows a full burst again
}

func (s *simulation) newPod(generation int, startedAt float64) *simPod {
	return &simPod{
		workers: make(timeline[struct{}], s.workers), generation: generation, startedAt: startedAt,
		cached: make([]float64, s.cacheKeys),
	}
}

// receive passes a call through a pod's rate limit and its batching.
func (s *simulation) receive(p *simPod, a *attempt) {
	if s.rateLimit > 0 {
		if p.refilledAt > s.now+1 {
			s.respond(a, s.now, RateLimited)
			return
		}
		p.refilledAt = max(p.refilledAt, s.now) + 1/s.rateLimit
	}
	if a.method == cheapMethod {
		s.respond(a, s.now+a.work, a.outcome)
		return
	}
	if p.batch = append(p.batch, a); len(p.batch) >= s.batchSize {
		s.serveBatch(p)
	} else if len(p.batch) == 1 {
		s.after(s.batchWait, func() {
			if len(p.batch) > 0 && p.batch[0] == a {
				s.serveBatch(p)
			}
		})
	}
}

func (s *simulation) serveBatch(p *simPod) {
	for _, a := range p.batch {
		at, result := s.serve(p, a)
		s.respond(a, at+s.dependencyOf(a.request), result)
	}
	p.batch = p.batch[:0]
}

// coldness returns the factor of a call's work that follows from the pod's earlier calls.
func (s *simulation) coldness(p *simPod) float64 {
	factor := 1.0
	if p.served++; p.served < s.coldCalls && (p.generation > 0 || s.allCold) {
		factor += (s.coldFactor - 1) * (1 - p.served/s.coldCalls)
	}
	if len(p.cached) > 0 {
		if expiry := &p.cached[s.random.IntN(len(p.cached))]; *expiry < s.now {
			factor, *expiry = factor*s.missFactor, s.now+s.cacheTime
		}
	}
	return factor
}

// firstResponse returns [Call.FirstResponse] in seconds.
func (s *simulation) firstResponse(a *attempt) float64 {
	if s.earlyHeaders {
		return hop
	}
	return (a.ended - a.began) * oneIf(a.result != TimedOut)
}

// serve returns when and how a pod responds. Pods serve calls in order, and drop them at their deadline.
func (s *simulation) serve(p *simPod, a *attempt) (float64, Outcome) {
	workers, begin, work := p.workers, s.now, a.work
	if len(workers) > 0 {
		begin = max(begin, workers[0].at)
	}
	pause := 0.0
	for i := range s.faults {
		switch f := &s.faults[i]; {
		case float64(a.luck) >= f.share || f.method > 0 && f.method != int(a.method) || !f.affects(a.pod, s.pods, s.now-s.start):
		case f.outcome != Succeeded:
			return s.now, f.outcome
		case f.pause > 0:
			phase := oneIf(!f.together) * f.period * float64(a.pod) / float64(s.pods)
			pause += max(f.pause-math.Mod(begin+phase, f.period), 0)
		default:
			work *= f.factor
		}
	}
	if s.maxWait > 0 && begin-s.now > s.maxWait {
		return s.now, Failed
	}
	if begin < a.at+s.deadlineOf(a.request) {
		work *= s.coldness(p)
	}
	work += pause
	if len(workers) > 0 {
		switch deadline := a.at + s.deadlineOf(a.request); {
		case s.keepsExpired, s.finishesStarted && begin < deadline:
			workers[0].at = begin + work
		default:
			workers[0].at = max(begin, min(begin+work, deadline))
		}
		workers.sink(0)
	}
	return begin + work, a.outcome
}

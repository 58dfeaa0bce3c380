package balance

import (
	"cmp"
	"math"
	"math/rand/v2"
	"slices"
)

// The simulation runs a scenario in virtual time, with real Balancers and models of everything else. It is
// reproducible from the scenario's seed.

// hop is what network and proxy add to each call, in seconds. Another zone adds as much again.
const hop = 0.001

// algorithm selects pods for all sidecars of a simulation.
type algorithm interface {
	pick(sidecar int) (pod int)
	// done is called when an attempt ends, and replace when a pod is added, replaced or removed.
	done(*attempt)
	replace(pod int)
}

// attempt is a request at a pod.
type attempt struct {
	*request
	pod, generation int
	began, ended    float64
	result          Outcome
	previous        *attempt // the attempt that this one retries
}

type simulation struct {
	scenario
	algorithm algorithm
	random    *rand.Rand
	now       float64
	timers    timeline[func()]
	inFlight  timeline[*attempt]
	servers   []*simPod
	ready     int       // the number of pods that exist
	active    [][]int32 // requests and streams, by sidecar and pod

	attempts []attempt // the first of each request
	breakers

	// The calls that count.
	latencies []float64 // of those that succeeded
	failures  int       // without those that fail at any pod
	received  []float64 // by pod
}

func newSimulation(sc scenario) *simulation {
	s := &simulation{scenario: sc, random: rand.New(rand.NewPCG(sc.seed, 2*sc.repeat+2)), received: make([]float64, sc.pods)}
	for range s.pods {
		s.servers = append(s.servers, s.newPod(0, math.Inf(-1)))
	}
	for range s.nodes * s.sidecars {
		active, first := make([]int32, s.pods), s.random.IntN(s.pods)
		for i := range s.streams {
			active[(first+i)%(s.pods-s.added-s.podsWithoutStreams)]++
		}
		s.active = append(s.active, active)
	}
	s.breakers = newBreakers(&sc)
	for i := range s.replaced {
		s.after(s.start+cmp.Or(s.rolloutTime, s.length)*float64(i)/float64(s.replaced), func() { s.replace(s.pods - 1 - i) })
	}
	s.ready = s.pods - s.added
	for range s.added {
		s.after(s.start, func() { s.ready++; s.replace(s.ready - 1) })
	}
	for range s.removed {
		s.after(s.start+s.length/2, func() { s.ready--; s.replace(s.ready) })
	}
	return s
}

func (s *simulation) after(delay float64, f func()) { s.timers.push(s.now+delay, f) }

func (s *simulation) replace(pod int) {
	s.servers[pod] = s.newPod(s.servers[pod].generation+1, s.now)
	for _, active := range s.active {
		active[pod] = 0
	}
	s.algorithm.replace(pod)
}

// run makes the requests, and waits for them to end.
func (s *simulation) run(requests []request) result {
	attempts := make([]attempt, len(requests))
	s.attempts = attempts
	s.latencies = make([]float64, 0, len(requests))
	for i := range requests {
		s.advance(requests[i].at)
		attempts[i].request = &requests[i]
		s.send(&attempts[i])
	}
	for s.advance(s.now + s.batchWait); len(s.inFlight) > 0; {
		s.advance(s.inFlight[0].at)
	}
	return s.result()
}

func (s *simulation) advance(until float64) {
	for {
		switch hasTimer := len(s.timers) > 0 && s.timers[0].at <= until; {
		case len(s.inFlight) > 0 && s.inFlight[0].at <= until && (!hasTimer || s.inFlight[0].at <= s.timers[0].at):
			var a *attempt
			s.now, a = s.inFlight.pop()
			s.finish(a)
		case hasTimer:
			var f func()
			s.now, f = s.timers.pop()
			f()
		default:
			s.now = until
			return
		}
	}
}

func (s *simulation) counts(r *request) bool { return r.at >= s.start+s.settle }

func (s *simulation) send(a *attempt) {
	if !s.admit(a) {
		return
	}
	a.pod = s.algorithm.pick(int(a.sidecar))
	a.began, a.generation = s.now, s.servers[a.pod].generation
	s.active[a.sidecar][a.pod]++
	s.received[a.pod] += oneIf(s.counts(a.request))
	s.receive(s.servers[a.pod], a)
}

func (s *simulation) respond(a *attempt, at float64, result Outcome) {
	a.ended, a.result = at, result
	if a.ended += hop * (1 + oneIf(s.isRemote(a.pod))); a.ended > a.at+s.deadlineOf(a.request) {
		a.ended, a.result = a.at+s.deadlineOf(a.request), TimedOut
	}
	s.inFlight.push(max(a.ended, s.now), a)
}

func (s *simulation) isRemote(pod int) bool { return s.local > 0 && pod >= s.local }

func (s *simulation) finish(a *attempt) {
	s.release(a)
	if a.generation == s.servers[a.pod].generation {
		s.active[a.sidecar][a.pod]--
	}
	if s.retries && a.result == Failed && a.previous == nil {
		s.send(&attempt{request: a.request, previous: a})
		return
	}
	s.algorithm.done(a)
	switch {
	case !s.counts(a.request) || a.outcome != Succeeded || s.deadlineOf(a.request) < a.work:
	case a.result == Succeeded:
		s.latencies = append(s.latencies, a.ended-a.at)
	default:
		s.failures++
	}
}

// result describes the calls that count.
type result struct {
	p99, mean float64   // of the successful calls, in milliseconds
	failed    float64   // percent
	remote    float64   // percent
	shares    []float64 // by pod, as multiples of an even share
}

func (s *simulation) result() result {
	r := result{p99: 1000 * s.deadline, failed: 100 * float64(s.failures) / float64(max(s.failures+len(s.latencies), 1))}
	var slowest timeline[struct{}]
	for _, latency := range s.latencies {
		if len(slowest) <= len(s.latencies)/100 {
			slowest.push(latency, struct{}{})
		} else if latency > slowest[0].at {
			slowest[0].at = latency
			slowest.sink(0)
		}
		r.p99, r.mean = 1000*slowest[0].at, r.mean+1000*latency/float64(len(s.latencies))
	}
	total := 0.0
	for _, n := range s.received {
		total += n
	}
	for pod, n := range s.received {
		r.shares = append(r.shares, n/total*float64(s.pods))
		r.remote += 100 * n / total * oneIf(s.isRemote(pod))
	}
	return r
}

func (r result) largestShare() float64 { return slices.Max(r.shares) }

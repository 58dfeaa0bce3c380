package balance

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
)

// scenario is a workload with its faults. Times are in seconds.
type scenario struct {
	seed uint64
	// repeat selects other random calls for the same scenario.
	repeat uint64

	pods    int
	workers int // concurrent calls per pod; 0 is unlimited
	// maxWait, if set, makes a pod fail a call that it would have to queue for longer.
	maxWait float64
	local   int // pods in the clients' zone, with the policy auto; 0 means no zones
	near    int // pods in a first priority, as with the policies node and zone

	nodes, sidecars int     // sidecars per node
	retries         bool    // a failed call is retried once
	rate            float64 // calls per second, from all sidecars together
	streams         int     // idle streams per sidecar, on the pods that exist at the start

	work     float64   // median
	spread   float64   // sigma of the log-normal work; 0 means uniform between 50% and 150%
	misses   float64   // share of calls that take ten times as long
	methods  []float64 // the factor of each method's work; each method is called half as often as the previous one
	deadline float64
	// errors and notFound are the shares of calls that fail and that are rejected at any pod.
	errors, notFound float64

	faults []fault
	surge
	realism
	proxylessClients
	// replaced is the number of pods that a rollout replaces while calls count, or within rolloutTime.
	replaced               int
	slowStart, rolloutTime float64
	// An autoscaler adds the last pods at the start, and removes the last pods halfway.
	added, removed int

	// Faults begin at start. Calls count from settle later, for length.
	start, settle, length float64
}

// fault affects a share of the calls to some pods.
type fault struct {
	first, pods int
	share       float64
	factor      float64 // of the work
	outcome     Outcome // Failed and Rejected calls end immediately
	method      int     // if not 0, the index of the only affected method
	pause       float64 // the pod stops for this long in each period
	together    bool    // the pods pause at the same time, as if the client did
	period      float64
	moves       float64 // the time after which the next pods are affected instead
	lasts       float64 // 0 means forever
}

func slower(pods int, share, factor float64) fault {
	return fault{pods: pods, share: share, factor: factor}
}

func fails(pods int, share float64) fault { return fault{pods: pods, share: share, outcome: Failed} }

func rejects(pods int, share float64) fault {
	return fault{pods: pods, share: share, outcome: Rejected}
}

const hangFactor = 1e6

func hangs(pods int) fault { return slower(pods, 1, hangFactor) }

// affects reports whether the fault is present in one of n pods, some time after its start.
func (f *fault) affects(pod, n int, age float64) bool {
	first := f.first
	if f.moves > 0 {
		first += f.pods * int(age/f.moves)
	}
	return age >= 0 && (f.lasts == 0 || age < f.lasts) && ((pod-first)%n+n)%n < f.pods
}

// usual returns the benchmark's scenario: ten pods with 10 ms of work, and 200 calls per second from one sidecar.
func usual(faults ...fault) scenario {
	return scenario{
		pods: 10, nodes: 1, sidecars: 1, rate: 200, work: 0.01, spread: 0.4, methods: []float64{1}, deadline: 1,
		faults: faults, start: 5, length: 30,
	}
}

func (s scenario) with(changes ...func(*scenario)) scenario {
	for _, change := range changes {
		change(&s)
	}
	return s
}

func (s *scenario) end() float64 { return s.start + s.settle + s.length }

// methodShare returns the share of the calls that go to a method.
func (s *scenario) methodShare(i int) float64 { return math.Exp2(-float64(min(i+1, len(s.methods)-1))) }

func (s *scenario) meanWork() (work float64) {
	for i, factor := range s.methods {
		work += s.methodShare(i) * factor
	}
	return work * s.work * math.Exp(s.spread*s.spread/2) * (1 + 9*s.misses) * (1 - s.cheap)
}

// capacity returns the calls per second that the pods can serve successfully during the faults.
func (s *scenario) capacity() float64 {
	if s.workers == 0 {
		return math.Inf(1)
	}
	pods := 0.0
	for pod := range s.pods - s.removed {
		left := 1.0
		for _, f := range s.faults {
			switch {
			case !f.affects(pod, s.pods, 0):
			case f.outcome != Succeeded:
				left *= 1 - f.share
			case f.pause > 0:
				left *= 1 - f.pause/f.period
			default:
				left /= 1 + f.share*(f.factor-1)
			}
		}
		pods += left
	}
	return pods * float64(s.workers) / s.meanWork()
}

func (s *scenario) load() float64 { return s.rate / s.capacity() }

// request is a call before it has a pod. All balancers get the same requests.
type request struct {
	at, work        float64
	luck            float32 // a fault affects the request if this is below its share
	sidecar, method int16
	retried         int8    // by the client
	outcome         Outcome // at a healthy pod
}

func (s *scenario) requests() []request {
	random := rand.New(rand.NewPCG(s.seed, 2*s.repeat+1))
	all := make([]request, 0, int(1.05*s.rate*s.end()))
	for at := 0.01; at < s.end()+s.coolDown; at += random.ExpFloat64() / s.rateAt(at) {
		r := request{at: at, luck: random.Float32(), sidecar: int16(random.IntN(s.nodes * s.sidecars))}
		for int(r.method) < len(s.methods)-1 && random.IntN(2) == 0 {
			r.method++
		}
		if r.work = 0.5 + random.Float64(); s.spread > 0 {
			r.work = math.Exp(s.spread * random.NormFloat64())
		}
		switch x := random.Float64(); {
		case x < s.errors:
			r.outcome = Failed
		case x < s.errors+s.notFound:
			r.outcome = Rejected
		case x > 1-s.misses:
			r.work *= 10
		}
		r.work = min(r.work*s.work*s.methods[r.method], s.deadlineOf(&request{sidecar: 1, method: r.method})/2)
		if s.cheap > 0 && random.Float64() < s.cheap || s.firstIsCheap && r.sidecar == 0 {
			r.method, r.work = cheapMethod, cheapWork
		}
		if s.firstIsInvalid && r.sidecar == 0 {
			r.outcome, r.work = Rejected, 0
		}
		all = append(all, r)
	}
	s.applySequence(all)
	return s.addBursts(all)
}

func (s scenario) String() string {
	parts := []string{fmt.Sprintf("seed %d: %d pods, %dx%d sidecars, %.0f calls/s of %.0f ms (sigma %.1f)",
		s.seed, s.pods, s.nodes, s.sidecars, s.rate, 1000*s.work, s.spread)}
	add := func(applies bool, format string, args ...any) {
		if applies {
			parts = append(parts, fmt.Sprintf(format, args...))
		}
	}
	add(s.workers > 0, "%d workers at %.0f%%", s.workers, 100*s.load())
	add(s.proxyless > 0, "%d of them %s", s.proxyless, s.library.name)
	add(s.maxWait > 0, "short queues")
	add(len(s.methods) > 1, "%d methods", len(s.methods))
	add(s.misses > 0, "%.0f%% misses", 100*s.misses)
	add(s.errors > 0, "%.1f%% errors", 100*s.errors)
	add(s.notFound > 0, "%.0f%% not found", 100*s.notFound)
	add(s.streams > 0, "%d streams", s.streams)
	add(s.replaced > 0, "rollout")
	add(s.slowStart > 0, "slow start")
	add(s.added > 0, "%d added", s.added)
	add(s.removed > 0, "%d removed", s.removed)
	add(s.local > 0, "%d local", s.local)
	add(s.near > 0, "%d near", s.near)
	add(s.coldCalls > 0, "%.1fx for %.0f cold calls", s.coldFactor, s.coldCalls)
	add(s.allCold, "all cold")
	add(s.cacheKeys > 0, "%d keys for %.0f s, or %.1fx", s.cacheKeys, s.cacheTime, s.missFactor)
	add(s.batchSize > 0, "batches of %d or %.2f s", s.batchSize, s.batchWait)
	add(s.streaming, "streaming")
	add(s.earlyHeaders, "early headers")
	add(s.rateLimit > 0, "limit %.1f/s", s.rateLimit)
	add(s.cheap > 0, "%.0f%% cheap", 100*s.cheap)
	add(s.firstDeadline > 0, "a caller with %.3f s", s.firstDeadline)
	add(s.firstIsInvalid, "an invalid caller")
	add(s.bursts.size > 0, "%d bad requests every %.1f s", s.bursts.size, s.bursts.period)
	for _, f := range s.faults {
		effect := cmp.Or(map[Outcome]string{Failed: "fail", Rejected: "reject"}[f.outcome], fmt.Sprintf("take %.2gx on", f.factor))
		add(f.pause > 0, "%d pause %.2f of %.1f s", f.pods, f.pause, f.period)
		add(f.pause == 0, "%d %s %.0f%%", f.pods, effect, 100*f.share)
		add(f.moves > 0, "moving")
		add(f.lasts > 0, "for %.0f s", f.lasts)
	}
	add(s.keepsExpired, "keeps expired calls")
	add(s.clientRetries > 0, "clients retry")
	add(s.ownDeadlines, "mixed deadlines")
	add(s.sheds, "sheds at a deadline of %.1f s", s.deadline)
	add(s.start == 0, "from the start")
	return strings.Join(parts, ", ")
}

// bursts are additional requests of the first client that end with an error at any pod. The zero value adds none.
type bursts struct {
	size        int
	period, gap float64 // between two bursts, and between two requests of a burst
	outcome     Outcome
}

// addBursts returns the requests with the scenario's bursts, in the order of their times.
func (s *scenario) addBursts(requests []request) []request {
	b := s.bursts
	if b.size == 0 {
		return requests
	}
	for at := s.start; at < s.end(); at += b.period {
		for i := range b.size {
			requests = append(requests, request{at: at + float64(i)*b.gap, luck: 1, outcome: b.outcome})
		}
	}
	slices.SortStableFunc(requests, func(a, b request) int { return cmp.Compare(a.at, b.at) })
	return requests
}

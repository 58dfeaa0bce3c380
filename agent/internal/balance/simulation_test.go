package balance

import (
	"cmp"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// simulation drives a Balancer in virtual time, with a model of the sidecars: weighted localities, least request,
// sampling, and a batch of reports every 500 ms.
type simulation struct {
	*Balancer
	random   *rand.Rand
	start    time.Time
	now      time.Duration
	pods     []*simPod
	callers  []*simCaller
	methods  []string
	local    int // the number of pods in the first priority; 0 means all
	choices  int
	weights  map[resources.PoolID]map[string]float64
	percents map[string]int

	calls            []simCall // all calls so far
	demotions, steps int
	reported         int // sampled calls
	samplingUpdates  int
}

type simPod struct {
	resources.PoolMember
	// serve returns the work and the outcome of a call.
	serve   func(method string) (time.Duration, Outcome)
	serial  bool // calls queue for one worker
	freeAt  time.Duration
	streams int // idle streams of each caller
}

type simCaller struct {
	pod      string
	rate     float64
	next     time.Duration
	inFlight []simCall
	reports  []Call
}

type simCall struct {
	pod        int
	method     string
	start, end time.Duration
	outcome    Outcome
}

const simDeadline = time.Second

func poolID(namespace string) resources.PoolID {
	return resources.PoolID{Namespace: namespace, Service: nodecache.Name{Namespace: "shop", Name: "cart"}, Port: 80}
}

func newSimulation(seed uint64, pods int, work time.Duration, callers int, rate float64) *simulation {
	s := &simulation{
		random: rand.New(rand.NewPCG(seed, 1)), start: time.Now(), methods: []string{"/shop.Cart/Get"}, choices: 5,
		weights: map[resources.PoolID]map[string]float64{}, percents: map[string]int{},
	}
	for i := range pods {
		name := fmt.Sprint("cart-", i)
		s.pods = append(s.pods, &simPod{serve: s.works(work), PoolMember: resources.PoolMember{
			ID: name, Addr: netip.AddrFrom4([4]byte{10, 0, 0, byte(i)}),
			Pod: &nodecache.Pod{Name: name, UID: name, Common: &nodecache.Common{Namespace: "shop"}},
		}})
	}
	s.Balancer = New(Options{
		PoolOf:      func(namespace, cluster string) (resources.PoolID, bool) { return poolID(namespace), cluster == "cart" },
		Members:     s.priorities,
		IsStreaming: func(_ nodecache.OwnerKey, path string) bool { return path == "/shop.Cart/Watch" },
		Steer:       s.steer,
		SetSampling: func(pod string, percent int) { s.percents[pod], s.samplingUpdates = percent, s.samplingUpdates+1 },
		Logger:      slog.New(slog.DiscardHandler), Metrics: prometheus.NewRegistry(),
	})
	for i := range callers {
		s.callers = append(s.callers, &simCaller{pod: fmt.Sprint("shop/web-", i), rate: rate / float64(callers)})
		s.Observe(s.callers[i].pod)
	}
	s.evaluate(s.start)
	return s
}

func (s *simulation) works(mean time.Duration) func(string) (time.Duration, Outcome) {
	return func(string) (time.Duration, Outcome) {
		return time.Duration(float64(mean) * (0.5 + s.random.Float64())), Succeeded
	}
}

func fails(string) (time.Duration, Outcome) { return 0, Failed }

func (s *simulation) priorities(resources.PoolID) [][]resources.PoolMember {
	var all []resources.PoolMember
	for _, p := range s.pods {
		all = append(all, p.PoolMember)
	}
	if s.local > 0 {
		return [][]resources.PoolMember{all[:s.local], all[s.local:]}
	}
	return [][]resources.PoolMember{all}
}

func (s *simulation) steer(id resources.PoolID, adjustments []resources.Adjustment) {
	weights := map[string]float64{}
	s.choices = 5
	for _, a := range adjustments {
		if a.TwoChoices {
			s.choices = 2
			continue
		}
		if weights[a.Member.ID] = a.Weight; s.weights[id][a.Member.ID] == 0 {
			s.demotions++
		}
	}
	s.weights[id] = weights
	s.steps++
}

// demotedPods returns the indexes of the pods that are demoted for the callers.
func (s *simulation) demotedPods() (pods []int) {
	for i, p := range s.pods {
		if s.weights[poolID("shop")][p.ID] > 0 {
			pods = append(pods, i)
		}
	}
	return pods
}

func (s *simulation) pick(c *simCaller, at time.Duration) int {
	weights, n := s.weights[poolID("shop")], cmp.Or(s.local, len(s.pods))
	if n == 1 && weights[s.pods[0].ID] > 0 {
		n = len(s.pods)
	}
	var healthy []int
	total := 0.0
	for i, p := range s.pods[:n] {
		if total += cmp.Or(weights[p.ID], 1); weights[p.ID] == 0 {
			healthy = append(healthy, i)
		}
	}
	x := s.random.Float64() * total
	for i, p := range s.pods[:n] {
		if x -= weights[p.ID]; x < 0 {
			return i
		}
	}
	active := make([]int, len(s.pods))
	for _, call := range c.inFlight {
		if call.end > at {
			active[call.pod]++
		}
	}
	best := -1
	for range s.choices {
		if i := healthy[s.random.IntN(len(healthy))]; best < 0 || active[i]+s.pods[i].streams < active[best]+s.pods[best].streams {
			best = i
		}
	}
	return best
}

func (s *simulation) call(c *simCaller, at time.Duration) {
	call := simCall{pod: s.pick(c, at), method: s.methods[s.random.IntN(len(s.methods))], start: at}
	p := s.pods[call.pod]
	work, outcome := p.serve(call.method)
	call.end, call.outcome = at+work, outcome
	if p.serial {
		call.end = max(p.freeAt, at) + work
		p.freeAt = max(p.freeAt, min(call.end, at+simDeadline))
	}
	if call.end += time.Millisecond; call.end > at+simDeadline {
		call.end, call.outcome = at+simDeadline, TimedOut
	}
	c.inFlight, s.calls = append(c.inFlight, call), append(s.calls, call)
}

// run advances the time, and returns the calls that started.
func (s *simulation) run(d time.Duration) []simCall {
	const tick = 10 * time.Millisecond
	first := len(s.calls)
	for end := s.now + d; s.now < end; {
		s.now += tick
		for i, c := range s.callers {
			for ; c.next < s.now; c.next += time.Duration(s.random.ExpFloat64() / c.rate * 1e9) {
				s.call(c, c.next)
			}
			s.finish(c)
			if (int(s.now/tick)+i)%50 == 0 {
				s.Observe(c.pod, c.reports...)
				c.reports = nil
			}
		}
		if s.now%batchTime == 0 {
			s.evaluate(s.start.Add(s.now))
		}
	}
	return s.calls[first:]
}

func (s *simulation) finish(c *simCaller) {
	c.inFlight = slices.DeleteFunc(c.inFlight, func(call simCall) bool {
		sampled := call.outcome == Succeeded
		if call.end <= s.now && (!sampled || s.random.IntN(100) < s.percents[c.pod]) {
			if sampled {
				s.reported++
			}
			c.reports = append(c.reports, Call{
				Cluster: "cart", Addr: s.pods[call.pod].Addr, Method: call.method,
				End: s.start.Add(call.end), Duration: call.end - call.start, Outcome: call.outcome, Sampled: sampled,
			})
		}
		return call.end <= s.now
	})
}

// until runs until the condition holds, at most for limit, and returns how long that took.
func (s *simulation) until(limit time.Duration, condition func() bool) time.Duration {
	start := s.now
	for !condition() && s.now-start < limit {
		s.run(batchTime)
	}
	return s.now - start
}

// shareOf returns the fraction of the calls that went to a pod.
func shareOf(calls []simCall, pod int) float64 {
	n := 0
	for _, c := range calls {
		if c.pod == pod {
			n++
		}
	}
	return float64(n) / float64(len(calls))
}

package balance

import (
	"cmp"
	"fmt"
	"log/slog"
	"math"
	"net/netip"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fingerpost/fingerpost/agent/internal/balance/sampling"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// Delays in seconds.
const (
	urgentFlush = 0.1 // of failed and slow calls
	xdsDelay    = 0.01
)

var (
	simEpoch   = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	simMethods = []string{
		"/shop.Cart/Get", "/shop.Cart/List", "/shop.Cart/Add", "/shop.Cart/Remove", "/shop.Cart/Clear", "/shop.Cart/Pay",
		cheapMethod: "/shop.Cart/Ping",
	}
)

func toDuration(seconds float64) time.Duration { return time.Duration(seconds * 1e9) }

func poolID(namespace string) resources.PoolID {
	return resources.PoolID{Namespace: namespace, Service: nodecache.Name{Namespace: "shop", Name: "cart"}, Port: 80}
}

func podAddr(pod, generation int) netip.Addr {
	return netip.AddrFrom4([4]byte{10, byte(generation), byte(pod >> 8), byte(pod)})
}

func poolMember(pod, generation int) resources.PoolMember {
	name := fmt.Sprintf("cart-%d-%d", generation, pod)
	return resources.PoolMember{
		ID: name, Addr: podAddr(pod, generation),
		Pod: &nodecache.Pod{Name: name, UID: name, Common: &nodecache.Common{Namespace: "shop"}},
	}
}

func (s *simulation) member(pod int) resources.PoolMember {
	m := poolMember(pod, s.servers[pod].generation)
	if m.Remote, m.SlowStart = s.isRemote(pod), toDuration(s.slowStart); s.allCold || s.servers[pod].generation > 0 {
		m.Pod.Created = simEpoch.Add(toDuration(s.now))
	}
	return m
}

// agents is Fingerpost's algorithm: a real Balancer per node, and what connects it to its sidecars and its peers.
type agents struct {
	*envoys
	members   []resources.PoolMember
	nodes     []*simAgent
	reporters []*reporter        // by sidecar
	grpc      map[int]*grpcModel // the clients that are proxyless instead
	gossip    gossip

	// Totals while calls count.
	updates, proxylessUpdates, filterUpdates, reports, findings int
}

type simAgent struct {
	*Balancer
	all                *agents
	models             []envoyModel
	steering           *resources.Steering
	evaluatedAt, dueAt float64
	grpc               []*grpcModel
	proxylessSteering  resources.ProxylessSteering
}

type filter struct {
	percent int
	slow    time.Duration
}

// reporter is a sidecar's access logs.
type reporter struct {
	pod            string
	index          int
	agent          *simAgent
	filter         filter
	phase          float64
	urgent, sample []Call
}

// noMetrics saves the time to register metrics.
type noMetrics struct{ prometheus.Registerer }

func (noMetrics) MustRegister(...prometheus.Collector) {}

func newAgents(sc scenario) *agents {
	s := newSimulation(sc)
	a := &agents{envoys: newEnvoys(s, resources.DefaultBias, 0), grpc: map[int]*grpcModel{}}
	s.algorithm, a.gossip = a, gossip{all: a, byNode: make([][]Finding, s.nodes), accepted: make([][]Finding, s.nodes)}
	for pod := range s.pods {
		a.members = append(a.members, s.member(pod))
	}
	for node := range s.nodes {
		a.addNode(node)
	}
	return a
}

func (a *agents) addNode(node int) {
	s, reporters := a.sim, map[string]*reporter{}
	n := &simAgent{all: a, models: a.models[node*s.sidecars:][:s.sidecars], dueAt: math.Inf(1), evaluatedAt: -1}
	n.Balancer = New(Options{
		PoolOf:      func(namespace, cluster string) (resources.PoolID, bool) { return poolID(namespace), cluster == "cart" },
		Members:     a.priorities,
		IsStreaming: func(nodecache.OwnerKey, string) bool { return s.streaming },
		Steer: func(_ resources.PoolID, steering *resources.Steering) {
			a.count(&a.updates)
			s.after(xdsDelay, func() { n.steer(steering) })
		},
		SetSampling: func(pod string, percent int, slow time.Duration) {
			a.count(&a.filterUpdates)
			s.after(xdsDelay/2, func() { reporters[pod].filter = filter{percent, slow} })
		},
		Shedding: func(resources.PoolID) resources.SheddingPolicy {
			return resources.SheddingPolicy{Enabled: s.sheds, MaxRequests: cmp.Or(s.maxRequests, math.MaxUint32)}
		},
		SetLimits: func(pod string, limits map[string]uint32) { s.limits[reporters[pod].index] = limits },
		Share:     func(_ resources.PoolID, findings []Finding) { a.gossip.share(node, findings) },
		Logger:    slog.New(slog.DiscardHandler), Metrics: noMetrics{},
	})
	for i := range s.sidecars {
		r := &reporter{pod: fmt.Sprint("shop/web-", node, "-", i), index: len(a.reporters), agent: n, phase: s.random.Float64()}
		if a.reporters = append(a.reporters, r); i < s.proxyless {
			a.grpc[r.index] = newGRPCModel(n, r.index)
			n.grpc = append(n.grpc, a.grpc[r.index])
		} else {
			reporters[r.pod] = r
		}
	}
	var heartbeat func()
	heartbeat = func() {
		for pod := range reporters {
			n.Observe(pod)
			n.SetStreams(pod, map[string]uint32{"cart": uint32(s.streams)})
		}
		n.wakeUp()
		s.after(forgetSidecarAfter.Seconds()/2, heartbeat)
	}
	heartbeat()
	n.steer(nil)
	a.nodes = append(a.nodes, n)
}

func (a *agents) count(total *int) {
	if s := a.sim; s.now >= s.start+s.settle {
		*total++
	}
}

func (a *agents) time() time.Time { return simEpoch.Add(toDuration(a.sim.now)) }

func (a *agents) priorities(resources.PoolID) [][]resources.PoolMember {
	if near := a.sim.near; near > 0 {
		return [][]resources.PoolMember{a.members[:near], a.members[near:a.sim.ready]}
	}
	return [][]resources.PoolMember{a.members[:a.sim.ready]}
}

func (a *agents) replace(pod int) {
	a.members[pod] = a.sim.member(pod)
	a.envoys.replace(pod)
	for _, n := range a.nodes {
		n.steer(n.steering)
	}
}

func (a *agents) pick(client int) int {
	if g := a.grpc[client]; g != nil {
		return g.pick()
	}
	return a.envoys.pick(client)
}

// done reports a call as a sidecar's access logs would.
func (a *agents) done(last *attempt) {
	if g := a.grpc[int(last.sidecar)]; g != nil {
		g.done(last)
		return
	}
	s, r := a.sim, a.reporters[last.sidecar]
	total := toDuration(last.ended - last.at)
	isUrgent := last.result != Succeeded || r.filter.slow > 0 && total >= r.filter.slow
	if !isUrgent && s.random.IntN(100) >= r.filter.percent {
		return
	}
	buffer, interval := &r.sample, sampling.FlushInterval.Seconds()
	if isUrgent {
		buffer, interval = &r.urgent, urgentFlush
	}
	if len(*buffer) == 0 {
		s.after(interval-math.Mod(s.now+r.phase, interval), func() {
			r.agent.Observe(r.pod, *buffer...)
			r.agent.wakeUp()
			*buffer = (*buffer)[:0]
		})
	}
	a.count(&a.reports)
	for at := last; at != nil; at = at.previous {
		*buffer = append(*buffer, Call{
			Cluster: "cart", Addr: podAddr(at.pod, at.generation), Method: simMethods[at.method],
			End: a.time(), Duration: toDuration(at.ended - at.began), Total: total,
			Deadline: toDuration(s.deadlineOf(at.request)), FirstResponse: toDuration(s.firstResponse(at)),
			Outcome: at.result, Status: uint16(oneIf(at.result != at.outcome)),
			Sampled: last.result == Succeeded, Hidden: at != last,
		})
	}
}

// wakeUp and evaluateAt do what [Balancer.Run] does.
func (n *simAgent) wakeUp() { n.evaluateAt(max(n.all.sim.now, n.evaluatedAt+batchTime.Seconds())) }

func (n *simAgent) evaluateAt(at float64) {
	if at >= n.dueAt {
		return
	}
	n.dueAt = at
	n.all.sim.timers.push(at, func() {
		if n.dueAt == at {
			n.evaluatedAt, n.dueAt = at, math.Inf(1)
			n.evaluateAt(at + n.evaluate(n.all.time()).Seconds() + 1e-6)
		}
	})
}

// steer does what the compiler does.
func (n *simAgent) steer(steering *resources.Steering) {
	if n.steering = steering; steering == nil {
		steering = &resources.Steering{Bias: resources.DefaultBias}
	}
	s, choices := n.all.sim, 2*int(oneIf(steering.LeastBusy))
	comparesAll := steering.CompareAll && !s.sheds && !s.retries
	if comparesAll {
		choices = int(steering.Choices)
	}
	weights, exact, healthyNear := evenWeights(s.ready), evenWeights(s.pods), s.near
	for _, a := range steering.Adjustments {
		addr := a.Member.Addr.As4()
		pod := int(addr[2])<<8 | int(addr[3])
		if n.all.members[pod].Addr != a.Member.Addr {
			continue
		}
		if exact[pod] = a.Weight; !comparesAll || a.Weight <= resources.ComparedWeight {
			weights[pod] = max(a.Weight, 0.002*oneIf(choices > 0))
		}
		if pod < s.near && a.Demoted {
			healthyNear--
		}
	}
	if healthyNear > 0 && !steering.SpillOver {
		weights = weights[:s.near]
	}
	n.steerProxyless(steering.Proxyless, exact[:len(weights)])
	for i := range n.models {
		n.models[i].update(weights, steering.Bias, choices)
	}
}

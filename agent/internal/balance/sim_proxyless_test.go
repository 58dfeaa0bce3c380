package balance

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"net/netip"
	"slices"

	"github.com/fingerpost/fingerpost/agent/internal/balance/sampling"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// library is how a gRPC library picks pods and reports calls.
type library struct {
	name            string
	hasLeastRequest bool
	minInterval     float64
}

var (
	grpcGo    = library{name: "go", hasLeastRequest: true} // and grpc-java
	grpcJS    = library{name: "js"}
	grpcCore  = library{name: "core", minInterval: 1.013}
	libraries = []library{grpcGo, grpcJS, grpcCore}
)

// proxylessClients is the part of a scenario that replaces sidecars. The zero value replaces none.
type proxylessClients struct {
	proxyless int // of each node's clients
	library   library
	// withoutReports is the control: the clients only follow the sidecars' weights, with one locality for all full weights.
	withoutReports bool
	// sequence makes each client a worker that repeats these calls, at an even pace.
	sequence []step
}

// step is a call in a fixed sequence.
type step struct {
	work    float64 // as a factor
	outcome Outcome
}

// applySequence rewrites the requests of a scenario with a sequence.
func (s *scenario) applySequence(requests []request) {
	if len(s.sequence) == 0 {
		return
	}
	clients := s.nodes * s.sidecars
	for i := range requests {
		r, next := &requests[i], s.sequence[i/clients%len(s.sequence)]
		r.at = s.end() * float64(i+1) / float64(len(requests))
		r.sidecar = int16(i % clients)
		r.work *= next.work
		r.outcome = next.outcome
	}
}

func proxyless(l library) func(*scenario) {
	return func(s *scenario) { s.library, s.proxyless = l, s.sidecars }
}

func besideSidecar(s *scenario) { s.sidecars++ }

// grpcModel is a proxyless client.
type grpcModel struct {
	agent  *simAgent
	active []int32
	turn   int
	loads  []Load // by pod

	picksLeast bool      // by least request
	isGrouped  bool      // the pods with a full weight share a locality
	pods       []int     // of the first priority
	weights    []float64 // by pod; nil if the library ignores them
}

func newGRPCModel(n *simAgent, index int) *grpcModel {
	s, pod := n.all.sim, fmt.Sprint("shop/grpc-", index)
	g := &grpcModel{agent: n, active: s.active[index], loads: make([]Load, s.pods)}
	if !s.withoutReports {
		s.after(s.random.Float64()*0.1, func() { g.report(pod, n.LoadReports().Open(pod), 0) })
	}
	return g
}

func (g *grpcModel) report(name string, budget *sampling.LoadStream, interval float64) {
	a := g.agent.all
	var loads []Load
	for pod := range g.loads {
		if l := &g.loads[pod]; interval > 0 && (l.Started+l.OK+l.NotOK > 0 || g.active[pod] > 0) {
			l.Cluster, l.Addr, l.End, l.Interval = "cart", a.members[pod].Addr, a.time(), toDuration(interval)
			l.InProgress, l.IsRoundRobin = uint32(g.active[pod]), !a.sim.library.hasLeastRequest
			if g.isGrouped && slices.Contains(g.pods, pod) {
				l.Addr = netip.Addr{}
			}
			loads, *l = append(loads, *l), Load{}
		}
	}
	if len(loads) > 0 {
		g.agent.ObserveLoads(name, loads)
		g.agent.wakeUp()
	}
	next := max(budget.Count(len(loads)).Seconds(), a.sim.library.minInterval)
	a.sim.after(next, func() { g.report(name, budget, next) })
}

// update does what the compiler and the library do. control has the sidecars' weights.
func (g *grpcModel) update(steering *resources.ProxylessSteering, control []float64) {
	a := g.agent.all
	weights := evenWeights(a.sim.ready)
	if g.isGrouped = a.sim.withoutReports; steering == nil {
		steering = &resources.ProxylessSteering{}
		for pod, weight := range control {
			weights[pod] = oneIf(weight > resources.ComparedWeight || a.sim.isRemote(pod))
			g.isGrouped = g.isGrouped || weight < 0.7 && weights[pod] > 0
		}
	}
	for pod := range weights {
		if weight, ok := steering.Weights[a.members[pod].ID]; ok {
			weights[pod] = weight
		}
	}
	if g.isGrouped {
		weights = control
	} else if slices.Max(weights[:len(control)]) > 0 {
		weights = weights[:len(control)]
	} else if slices.Max(weights) == 0 {
		weights = evenWeights(len(control))
	}
	isEven := true
	g.pods, g.weights, g.turn = nil, weights, a.sim.random.IntN(a.sim.pods)
	for pod, weight := range weights {
		if weight == 1 || weight > 0 && !g.isGrouped {
			g.pods = append(g.pods, pod)
			isEven = isEven && weight == weights[g.pods[0]]
		}
	}
	ignoresWeights := isEven && !steering.NeedsReports
	g.picksLeast = a.sim.library.hasLeastRequest && (g.agent.steering == nil || !g.agent.steering.AvoidLeastRequest)
	if g.picksLeast {
		ignoresWeights = isEven || steering.KeepLeastRequest
	}
	if !g.isGrouped && ignoresWeights {
		g.weights = nil
	}
}

func (g *grpcModel) pick() int {
	pod := g.choose()
	g.loads[pod].Started++
	return pod
}

func (g *grpcModel) choose() int {
	s := g.agent.all.sim
	for g.weights != nil {
		pod := s.random.IntN(len(g.weights))
		if g.weights[pod] == 1 && g.isGrouped {
			break
		}
		if s.random.Float64() < math.Ceil(g.weights[pod]*500)/500 {
			return pod
		}
	}
	if g.turn++; !g.picksLeast {
		return g.pods[g.turn%len(g.pods)]
	}
	first, second := g.pods[s.random.IntN(len(g.pods))], g.pods[s.random.IntN(len(g.pods))]
	if g.active[second] < g.active[first] {
		return second
	}
	return first
}

func (g *grpcModel) done(a *attempt) {
	for ; a != nil; a = a.previous {
		switch {
		case a.generation != g.agent.all.sim.servers[a.pod].generation:
		case a.result == Succeeded:
			g.loads[a.pod].OK++
		default:
			g.loads[a.pod].NotOK++
		}
	}
}

// steerProxyless updates a node's proxyless clients, unless their resources stay the same.
func (n *simAgent) steerProxyless(steering *resources.ProxylessSteering, control []float64) {
	next := *cmp.Or(steering, &resources.ProxylessSteering{})
	keepsPolicy := next.NeedsReports == n.proxylessSteering.NeedsReports || len(n.grpc) == 0 || n.grpc[0].picksLeast
	isSame := keepsPolicy && maps.Equal(next.Weights, n.proxylessSteering.Weights)
	if !isSame {
		n.all.count(&n.all.proxylessUpdates)
	}
	for _, g := range n.grpc {
		turn := g.turn
		if g.update(steering, control); isSame && turn > 0 {
			g.turn = turn
		}
	}
	n.proxylessSteering = next
}

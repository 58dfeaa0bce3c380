package endpoints

import (
	"slices"

	"github.com/fingerpost/fingerpost/nodecache"
)

// DefaultBias is the default of [Picking.Bias]. It is below 1, so that one idle stream leaves either of two pods more
// than a third of the calls.
const DefaultBias = 0.8

// ComparedWeight is the weight above which [Picking.CompareAll] compares an endpoint instead of weighting it.
const ComparedWeight = 0.1

// Picking is how a sidecar picks among the endpoints of a least request cluster.
type Picking struct {
	// Bias is the exponent in an endpoint's effective weight: weight / (active requests + 1)^Bias.
	Bias float64
	// LeastBusy compares the active requests of a few random endpoints instead.
	LeastBusy bool
	// CompareAll compares Choices endpoints instead, where that is safe; see [Cluster.mayCompareAll].
	CompareAll bool
	Choices    uint8
	// SpillOver merges the tiers of topology-aware routing.
	SpillOver bool
	// Weighing is how proxyless clients apply weights, if there are any.
	Weighing Weighing
	// NeedsReports rules out [AsSidecars] and round robin.
	NeedsReports bool
	// AvoidsLeastRequest is [Settings.AvoidsLeastRequest].
	AvoidsLeastRequest bool
	// Generation increases with each decision of the load balancer; see [endpointWeights].
	Generation uint64
}

// merge combines the decisions for two pools that share pods. The lowest bias other than the default applies.
func (p Picking) merge(q Picking) Picking {
	if p.Bias == DefaultBias || q.Bias != DefaultBias && q.Bias < p.Bias {
		p.Bias = q.Bias
	}
	p.LeastBusy, p.SpillOver = p.LeastBusy || q.LeastBusy, p.SpillOver || q.SpillOver
	p.CompareAll, p.Choices = p.CompareAll || q.CompareAll, max(p.Choices, q.Choices)
	p.Generation, p.Weighing = max(p.Generation, q.Generation), max(p.Weighing, q.Weighing)
	p.AvoidsLeastRequest = p.AvoidsLeastRequest || q.AvoidsLeastRequest
	if p.NeedsReports = p.NeedsReports || q.NeedsReports; p.NeedsReports {
		p.Weighing = min(p.Weighing, AllLibraries)
	}
	return p
}

// Steering has the load balancer's decisions for the clients of one namespace. They apply in every cluster that contains
// the pod. The zero value changes nothing.
type Steering struct {
	weights   map[string]podWeight // by [Endpoint.ID]
	proxyless map[string]float32   // the weights for proxyless clients; 0 means avoided
	picking   map[PickingKey]Picking
}

type podWeight struct {
	weight  float32
	demoted bool
}

// PickingKey identifies a workload, including its future pods, or an endpoint without a pod.
type PickingKey struct {
	workload nodecache.Workload
	id       string
}

// PickingKeyOf returns the key for a pod and its [Endpoint.ID].
func PickingKeyOf(pod *nodecache.Pod, id string) PickingKey {
	if pod.Name == "" {
		return PickingKey{id: id}
	}
	return PickingKey{workload: pod.Workload}
}

// NewSteering returns a Steering to which decisions can be added.
func NewSteering() Steering {
	return Steering{weights: map[string]podWeight{}, proxyless: map[string]float32{}, picking: map[PickingKey]Picking{}}
}

// AddPicking adds a pool's decision for some of its endpoints.
func (s Steering) AddPicking(key PickingKey, p Picking) {
	if old, ok := s.picking[key]; ok {
		p = p.merge(old)
	}
	s.picking[key] = p
}

// AddWeight adds a pool's weight for an endpoint that has a [Picking]. The lowest weight applies.
func (s Steering) AddWeight(id string, weight float32, demoted bool) {
	if old, ok := s.weights[id]; ok {
		weight, demoted = min(weight, old.weight), demoted || old.demoted
	}
	s.weights[id] = podWeight{weight, demoted}
}

// AddProxylessWeight is like [Steering.AddWeight] for proxyless clients, which avoid an endpoint with 0.
func (s Steering) AddProxylessWeight(id string, weight float32) {
	if old, ok := s.proxyless[id]; !ok || weight < old {
		s.proxyless[id] = weight
	}
}

// Affects reports whether any decision applies to the cluster.
func (s Steering) Affects(c *Cluster) bool {
	return len(s.picking) > 0 && c.Policy.IsAdaptive() && slices.ContainsFunc(c.Endpoints, func(e Endpoint) bool {
		_, ok := s.picking[PickingKeyOf(e.Pod, e.ID())]
		return ok
	})
}

// apply returns the cluster's endpoints with their weights, and how to pick among them.
func (s Steering) apply(c *Cluster, client Client) ([]Endpoint, Picking) {
	picking := Picking{Bias: DefaultBias}
	if !s.Affects(c) {
		return c.Endpoints, picking
	}
	es := slices.Clone(c.Endpoints)
	for i := range es {
		e, id := &es[i], es[i].ID()
		if p, ok := s.picking[PickingKeyOf(e.Pod, id)]; ok && !e.LastResort && !e.NodeLost {
			e.Weight, e.Demoted, picking = s.weights[id].weight, s.weights[id].demoted, picking.merge(p)
		}
	}
	if client.Proxyless && picking.Weighing != AsSidecars {
		for i := range es {
			weight, ok := s.proxyless[es[i].ID()]
			es[i].Weight, es[i].Avoided = weight, ok && weight == 0
		}
	}
	return es, picking
}

// mayCompareAll reports whether a client may send nearly every call to the least busy pod, which can be a pod that fails
// quickly. With mTLS, such a pod is not ejected, and would win the picks of retries too. Its calls would also exceed a retry
// budget. And Envoy forgets its active requests when the number of choices changes, which would break limits.
func (c *Cluster) mayCompareAll(client Client) bool {
	hasLimit := c.Policy != nil && (c.Policy.MaxRequests > 0 || c.Policy.LoadShedding)
	return !client.Proxyless && !c.HasOwnEndpoints(client) && !HasRetryBudget(c.Policy) && !hasLimit
}

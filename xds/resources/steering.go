package resources

import (
	"cmp"
	"slices"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/envoy"
)

// DefaultBias is the [Steering.Bias] of a pool that is not steered.
const DefaultBias = endpoints.DefaultBias

// ComparedWeight is the weight above which a member takes part in the comparison of [Steering.CompareAll].
const ComparedWeight = endpoints.ComparedWeight

// Steering determines how a namespace's clients balance their calls across a pool.
type Steering struct {
	Adjustments []Adjustment
	// Bias is the exponent in a member's effective weight: weight / (active requests + 1)^Bias. Zero ignores active
	// requests. It applies only to sidecars that have the values of [Compiler.SteeringRuntime]. mTLS sidecars use at most
	// [DefaultBias].
	Bias float64
	// LeastBusy makes sidecars compare the active requests of two random members with a full weight instead. They then
	// reconnect to a member that loses or regains its full weight.
	LeastBusy bool
	// CompareAll is like LeastBusy, but compares Choices random members, and ignores weights above [ComparedWeight]. It does
	// not apply to mTLS calls, or with a policy for retries, hedging, load shedding or the maximum number of requests.
	CompareAll bool
	// Choices is part of the cluster, so sidecars reconnect to all members when it changes. Zero means two.
	Choices uint8
	// SpillOver merges the priorities of topology-aware routing, so that only weights prefer the nearest members.
	SpillOver bool
	// Proxyless replaces the weights of Adjustments for proxyless clients. If it is nil, they avoid the members with at most
	// [ComparedWeight], or apply all weights if any other is clearly reduced.
	Proxyless *ProxylessSteering
	// AvoidLeastRequest gives all proxyless clients the policy of libraries without least request.
	AvoidLeastRequest bool
}

// Adjustment changes how a namespace's clients call one member of a pool.
type Adjustment struct {
	Member PoolMember
	// Weight is the member's share of calls relative to a member without an adjustment, at most 1. Zero means 1. Each
	// member gets at least a millionth of the highest weight, or 0.002 with LeastBusy.
	Weight float64
	// Demoted is set if the member is slow or failing. A priority with only such members joins the next priority.
	Demoted bool
}

// namespaceSteering is the steering for the clients of one namespace.
type namespaceSteering struct {
	byPool map[PoolID]steeredPool
	union  endpoints.Steering
	biases map[xds.ID]float64 // of the clusters that do not have the default
}

type steeredPool struct {
	adjustments []Adjustment
	proxyless   map[string]float64 // see [ProxylessSteering.Weights]
	picking     endpoints.Picking
	keys        map[endpoints.PickingKey]struct{}
	owners      []nodecache.OwnerKey
}

// SetSteering replaces a pool's steering, or removes it if steering is nil, and returns the resulting update. It changes
// only the endpoints of the pool's namespace, and its [Compiler.SteeringRuntime].
func (c *Compiler) SetSteering(dir Services, id PoolID, steering *Steering) xds.Update {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := cmp.Or(c.steering[id.Namespace], &namespaceSteering{byPool: map[PoolID]steeredPool{}, biases: map[xds.ID]float64{}})
	r := c.resolver(dir)
	pool := c.newSteeredPool(r, id, cmp.Or(steering, &Steering{}))
	in := c.clustersOf(id, slices.Concat(s.byPool[id].owners, pool.owners))
	if s.byPool[id] = pool; steering == nil {
		delete(s.byPool, id)
	}
	if c.steering[id.Namespace] = s; len(s.byPool) == 0 {
		delete(c.steering, id.Namespace)
	}
	s.unite()
	c.recompile(r, in)
	return c.takeUpdate()
}

// newSteeredPool finds the workloads to which a pool's steering applies. c.mu must be held.
func (c *Compiler) newSteeredPool(r *endpoints.Resolver, id PoolID, s *Steering) steeredPool {
	c.steeringGeneration++
	pool := steeredPool{
		adjustments: slices.Clone(s.Adjustments),
		picking: endpoints.Picking{
			Bias: s.Bias, LeastBusy: s.LeastBusy, CompareAll: s.CompareAll, Choices: s.Choices,
			SpillOver: s.SpillOver, Generation: c.steeringGeneration, AvoidsLeastRequest: s.AvoidLeastRequest,
		},
		keys: map[endpoints.PickingKey]struct{}{},
	}
	pool.proxyless, pool.picking.Weighing = s.forProxyless()
	pool.picking.NeedsReports = s.Proxyless != nil && s.Proxyless.NeedsReports
	for _, e := range c.poolCluster(r, id).Endpoints {
		if e.LastResort {
			continue
		}
		pool.keys[endpoints.PickingKeyOf(e.Pod, e.ID())] = struct{}{}
		if !slices.Contains(pool.owners, e.Pod.Owner) {
			pool.owners = append(pool.owners, e.Pod.Owner)
		}
	}
	return pool
}

// clustersOf selects the clusters of a pool, and the namespace's other clusters with pods of the owners. c.mu must be
// held.
func (c *Compiler) clustersOf(id PoolID, owners []nodecache.OwnerKey) invalidation {
	in := invalidation{namespace: id.Namespace, grpcServices: map[serviceID]struct{}{}}
	if id.GRPCService == "" {
		in.services = append(in.services, id.Service)
	}
	for _, key := range owners {
		owner := c.owners[key]
		if owner == nil {
			continue
		}
		for _, name := range servicesWithCluster(owner) {
			if id := (serviceID{id.Namespace, name}); c.service(id) != nil {
				in.grpcServices[id] = struct{}{}
			}
		}
		for _, behind := range owner.Behind {
			if !slices.Contains(in.services, behind.Key()) {
				in.services = append(in.services, behind.Key())
			}
		}
	}
	return in
}

func (s *namespaceSteering) unite() {
	s.union = endpoints.NewSteering()
	for _, pool := range s.byPool {
		for key := range pool.keys {
			s.union.AddPicking(key, pool.picking)
		}
		for id, weight := range pool.proxyless {
			s.union.AddProxylessWeight(id, float32(min(max(weight, 0), 1)))
		}
		for _, a := range pool.adjustments {
			if a.Weight > 0 {
				s.union.AddWeight(a.Member.ID, float32(min(a.Weight, 1)), a.Demoted)
			}
		}
	}
}

// recordBias records the bias of a cluster. s is nil if the namespace has no steering.
func (s *namespaceSteering) recordBias(name string, scope xds.Scope, bias float64) {
	switch id := (xds.ID{Name: name, Scope: scope}); {
	case s == nil:
	case bias == DefaultBias:
		delete(s.biases, id)
	default:
		s.biases[id] = bias
	}
}

// SteeringRuntime returns the runtime values that apply [Steering.Bias] in the sidecars of a namespace. They can change
// with any update of endpoints, and must be sent first, because Envoy reads them only when endpoints change.
func (c *Compiler) SteeringRuntime(namespace string) map[string]float64 {
	c.mu.RLock()
	defer c.mu.RUnlock()
	values := map[string]float64{}
	if s := c.steering[namespace]; s != nil {
		for id, bias := range s.biases {
			values[envoy.BiasKey(id.Name)] = bias
			if bias < DefaultBias {
				values[envoy.TLSBiasKey(id.Name)] = bias
			}
		}
	}
	return values
}

package resources

import (
	"cmp"
	"net/netip"
	"time"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// PoolID identifies a pool: the endpoints across which the clients of one namespace balance their calls, whatever name
// and cluster they use.
type PoolID struct {
	Namespace string // of the clients
	// Service and Port are the called Service port. For calls that name only a gRPC service, GRPCService is set instead.
	Service     nodecache.Name
	Port        uint16
	GRPCService string
}

// PoolMember is a serving endpoint of a pool.
type PoolMember struct {
	// ID is the pod's UID, or the IP address of an endpoint without a pod.
	ID   string
	Addr netip.Addr
	// Pod is never nil. Its name is empty if the endpoint has no pod.
	Pod *nodecache.Pod
	// CrossZone is set if the member is known to be in another zone than the clients.
	CrossZone bool
	// Remote is set if the locality policy is auto, and prefers other members because they are in the clients' zone.
	Remote bool
	// Standby is set if the member is in a Kubernetes cluster that gets calls only on failover.
	Standby bool
	// SlowStart is the slow start period of the pool's traffic policy, or 0.
	SlowStart time.Duration
}

// PoolOf returns the pool of a cluster that clients in the namespace use. It returns false if the cluster does not
// balance calls, for example because it points to one pod.
func (c *Compiler) PoolOf(dir Services, namespace, cluster string) (PoolID, bool) {
	switch ref := clustername.Parse(cluster); ref.Kind {
	case clustername.ByName:
		return PoolID{Namespace: namespace, GRPCService: ref.GRPC}, ref.Namespace == namespace
	case clustername.RouteBackend:
		return PoolID{Namespace: namespace, Service: ref.Service, Port: ref.Port}, true
	case clustername.Authority, clustername.Undiscovered, clustername.Redirected:
		t := c.resolver(dir).Resolve(namespace, c.authorityOf(ref), ref.GRPC)
		return PoolID{Namespace: namespace, Service: t.Service, Port: t.Port}, t.Reason == "" && !t.OnePod
	}
	return PoolID{Namespace: namespace}, false
}

// PoolMembers returns a pool's serving endpoints on reachable nodes, by priority. It returns nil only if the pool's traffic
// policy does not allow steering.
func (c *Compiler) PoolMembers(dir Services, id PoolID) [][]PoolMember {
	c.mu.RLock()
	defer c.mu.RUnlock()
	cluster := c.poolCluster(c.resolver(dir), id)
	// The adjustments derive from the members, so they must not affect them. Each priority is then one group.
	plan := c.unsteeredPlanner().Plan(&cluster, plainSidecar)
	if !plan.Policy.IsAdaptive() || plan.Host != "" {
		return nil
	}
	priorities := [][]PoolMember{}
	slowStart := cmp.Or(plan.Policy, &nodecache.Policy{}).SlowStart
	weighsZones := c.locality.WeighsZones(cluster.Endpoints)
	for _, g := range plan.Groups {
		var members []PoolMember
		for _, e := range g.Endpoints {
			if e.IsServing() {
				inZone := c.locality.IsInZone(e)
				members = append(members, PoolMember{
					ID:        e.ID(),
					Addr:      e.Addr.Addr(),
					Pod:       e.Pod,
					CrossZone: !inZone && e.Zone != "" && c.locality.Location.Zone != "",
					Remote:    !inZone && weighsZones && g.Priority == 0,
					Standby:   g.IsStandby(),
					SlowStart: slowStart,
				})
			}
		}
		if len(members) > 0 && !g.IsLast {
			priorities = append(priorities, members)
		}
	}
	return priorities
}

// poolCluster returns a cluster with all endpoints of a pool. c.mu must be held for reading or writing.
func (c *Compiler) poolCluster(r *endpoints.Resolver, id PoolID) endpoints.Cluster {
	if service := (serviceID{id.Namespace, id.GRPCService}); service.name != "" {
		provider, _, _ := endpoints.FindProvider(service.name, c.ownersOf(service))
		return c.providerCluster(service, provider)
	}
	t := r.ResolvePort(id.Service, id.Port)
	return r.TargetCluster(clustername.Backend{Service: id.Service, Port: id.Port}.Ref(), &t, nil)
}

package endpoints

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/nodecache"
)

// Workload is a workload that implements a gRPC service.
type Workload struct {
	owners []*nodecache.Owner // its revisions, sorted by key; never empty
	// services lists the Services that expose a port on which the workload serves, oldest first. If there are none, it
	// lists all Services of the workload's pods.
	services []*nodecache.KubeService
}

// FindProvider selects the provider of a gRPC service among the owners that implement it. It returns the provider's
// owners, the owners of conflicting providers, which receive no calls addressed by service name, and all workloads in
// rank order.
//
// The provider is the workload behind the oldest Service, plus any workloads that share one of its Services, so
// rollouts and restarts do not change it. A workload without pods remains eligible while its discovery result is
// retained. Otherwise a rollout that stops the old pods first would hand its calls to another workload.
func FindProvider(service string, owners map[nodecache.OwnerKey]*nodecache.Owner) (provider, conflicting []*nodecache.Owner, ranked []*Workload) {
	byName := map[nodecache.Workload]*Workload{}
	for _, o := range owners {
		w := byName[o.Workload]
		if w == nil {
			w = &Workload{}
			byName[o.Workload] = w
			ranked = append(ranked, w)
		}
		w.owners = append(w.owners, o)
	}
	for _, w := range ranked {
		slices.SortFunc(w.owners, func(a, b *nodecache.Owner) int { return CompareKeys(a.Key, b.Key) })
		w.services = servicesOf(service, w.owners)
	}
	slices.SortFunc(ranked, (*Workload).compare)
	for _, w := range ranked {
		if w.sharesService(ranked[0]) {
			provider = append(provider, w.owners...)
		} else {
			conflicting = append(conflicting, w.owners...)
		}
	}
	return provider, conflicting, ranked
}

func servicesOf(service string, owners []*nodecache.Owner) []*nodecache.KubeService {
	var serving, all []*nodecache.KubeService
	for _, o := range owners {
		ports := o.Ports(service)
		for _, p := range o.Behind {
			all = append(all, p.KubeService)
			if slices.ContainsFunc(ports, p.HasPort) {
				serving = append(serving, p.KubeService)
			}
		}
	}
	if len(serving) == 0 {
		serving = all
	}
	slices.SortFunc(serving, (*nodecache.KubeService).Compare)
	return slices.CompactFunc(serving, func(a, b *nodecache.KubeService) bool { return a.Key() == b.Key() })
}

// compare orders workloads by their oldest Service. Workloads without a Service come last.
func (w *Workload) compare(x *Workload) int {
	switch {
	case len(w.services) > 0 && len(x.services) > 0:
		if n := w.services[0].Compare(x.services[0]); n != 0 {
			return n
		}
	case len(w.services) > 0:
		return -1
	case len(x.services) > 0:
		return 1
	}
	return cmp.Or(cmp.Compare(w.podRank(), x.podRank()), w.owners[0].Workload.Compare(x.owners[0].Workload))
}

// podRank ranks bare pods after workloads with a controller (0). A bare pod must not take calls from a durable workload
// (1), and a deleted one never comes back (2).
func (w *Workload) podRank() int {
	switch o := w.owners[0]; {
	case o.Workload.Kind != "Pod":
		return 0
	case len(o.Pods) > 0:
		return 1
	}
	return 2
}

// sharesService reports whether the workloads are the same, or have a Service in common.
func (w *Workload) sharesService(x *Workload) bool {
	return w == x || slices.ContainsFunc(w.services, func(s *nodecache.KubeService) bool {
		return slices.ContainsFunc(x.services, func(t *nodecache.KubeService) bool { return s.Key() == t.Key() })
	})
}

// String describes the workload and the Service that determines its rank.
func (w *Workload) String() string {
	name := w.owners[0].Workload.String()
	if len(w.services) == 0 {
		return name + ", without a Service"
	}
	s := w.services[0]
	if s.Created.IsZero() {
		return fmt.Sprintf("%s, behind Service %s", name, s.Name)
	}
	return fmt.Sprintf("%s, behind Service %s (created %s)", name, s.Name, s.Created.UTC().Format(time.RFC3339))
}

// CompareKeys orders owners by UID and revision.
func CompareKeys(a, b nodecache.OwnerKey) int {
	return cmp.Or(cmp.Compare(a.UID, b.UID), cmp.Compare(a.Revision, b.Revision))
}

// OfProvider returns the provider's endpoints for callers on the node: pods that are ready in an EndpointSlice, and
// ready pods of workloads without a Service.
func OfProvider(service string, provider []*nodecache.Owner, node string) []Endpoint {
	inSlices := map[nodecache.Workload]bool{}
	for _, o := range provider {
		if slices.ContainsFunc(o.Pods, func(p nodecache.PodView) bool { return len(p.Endpoints) > 0 }) {
			inSlices[o.Workload] = true
		}
	}
	policy := ProviderPolicy(provider)
	var es []Endpoint
	for _, o := range provider {
		for _, t := range o.Targets(service) {
			e := Endpoint{
				Addr: t.Addr, Host: t.Pod.Host, Pod: t.Pod, State: t.State, Node: t.Pod.Node, Zone: t.Zone,
				Inherited: t.Presumed != nil, NodeLost: t.NodeState == nodecache.NodeLost,
			}
			switch {
			case t.State == nodecache.Absent || !t.Addr.IsValid() && e.Host == "" || t.Addr.Port() == 0:
				continue
			case t.Endpoint == nil && inSlices[o.Workload]:
				continue // the slice has not arrived yet, or the Service does not select this pod
			case t.Endpoint != nil && t.Endpoint.Service.Local && e.Node != node:
				continue
			case t.Endpoint != nil && t.Endpoint.Service.UsesKubeProxy():
				e.Hints = t.Endpoint.Hints
			}
			e.applyHashing(policy)
			e.StreamLimit = o.StreamLimit(t.Pod)
			e.AwaitsStreamLimit = o.AwaitsStreamLimit()
			es = append(es, e)
		}
	}
	return applyNotReadyNodes(sortUnique(es))
}

// WithPods returns the owners that have pods.
func WithPods(owners []*nodecache.Owner) []*nodecache.Owner {
	return slices.DeleteFunc(slices.Clone(owners), func(o *nodecache.Owner) bool { return len(o.Pods) == 0 })
}

// PreferWithPods returns the owners that have pods, or all owners if none does.
func PreferWithPods(owners []*nodecache.Owner) []*nodecache.Owner {
	if have := WithPods(owners); len(have) > 0 {
		return have
	}
	return owners
}

// ProviderPolicy returns the traffic policy of the provider's first owner that has one, or nil. A wait-for-ready
// annotation on one of the provider's Services overrides the policy's value. Session affinity applies if any of those
// Services has it.
func ProviderPolicy(provider []*nodecache.Owner) *nodecache.Policy {
	var p *nodecache.Policy
	for _, o := range provider {
		if o.Policy != nil {
			p = o.Policy
			break
		}
	}
	var wait time.Duration
	for _, o := range provider {
		for _, s := range o.Behind {
			wait = cmp.Or(wait, s.WaitForReady)
			if s.ClientIP {
				p = p.WithAffinity(true)
			}
		}
	}
	if wait > 0 {
		return p.WithWaitForReady(wait)
	}
	return p
}

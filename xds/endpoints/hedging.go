package endpoints

import (
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/nodecache"
)

// Hedging describes which calls to a set of pods are hedged. The zero value hedges none.
type Hedging struct {
	Delay time.Duration
	// Methods lists the hedged methods as pkg.Service/Method or pkg.Service/*, sorted. Streams lists the streaming
	// methods that a wildcard would otherwise match, sorted.
	Methods, Streams []string
	// ClusterRetries is set if the pods' cluster may have a retry policy, which overrides a route's.
	ClusterRetries bool
}

// IsZero reports whether no call is hedged.
func (h Hedging) IsZero() bool { return len(h.Methods) == 0 }

// Equal reports whether both hedge the same calls in the same way.
func (h Hedging) Equal(g Hedging) bool {
	return h.Delay == g.Delay && h.ClusterRetries == g.ClusterRetries &&
		slices.Equal(h.Methods, g.Methods) && slices.Equal(h.Streams, g.Streams)
}

// Covers reports whether a method, given as pkg.Service/Method, is hedged. A wildcard is covered only by itself.
func (h Hedging) Covers(method string) bool {
	return !contains(h.Streams, method) && (contains(h.Methods, method) || contains(h.Methods, wildcardOf(method)))
}

// Intersect returns the hedging of calls that may go to either set of pods. The longer delay applies.
func (h Hedging) Intersect(g Hedging) Hedging {
	methods := slices.DeleteFunc(slices.Concat(h.Methods, g.Methods), func(m string) bool { return !h.Covers(m) || !g.Covers(m) })
	return Hedging{
		Delay:          max(h.Delay, g.Delay),
		Methods:        methods,
		Streams:        slices.Concat(h.Streams, g.Streams),
		ClusterRetries: h.ClusterRetries || g.ClusterRetries,
	}.normalize()
}

// Of returns the hedging of one gRPC service.
func (h Hedging) Of(service string) Hedging {
	h.Methods = slices.DeleteFunc(slices.Clone(h.Methods), func(m string) bool { return !strings.HasPrefix(m, service+"/") })
	return h.normalize()
}

// normalize sorts the lists and removes the entries that have no effect.
func (h Hedging) normalize() Hedging {
	methods, streams := sortedSet(h.Methods), sortedSet(h.Streams)
	h.Methods = slices.DeleteFunc(slices.Clone(methods), func(m string) bool {
		return contains(streams, m) || m != wildcardOf(m) && contains(methods, wildcardOf(m))
	})
	h.Streams = slices.DeleteFunc(streams, func(m string) bool { return !contains(methods, wildcardOf(m)) })
	if h.IsZero() {
		return Hedging{}
	}
	return h
}

func wildcardOf(method string) string { return method[:strings.IndexByte(method, '/')+1] + "*" }

func sortedSet(list []string) []string { return slices.Compact(slices.Sorted(slices.Values(list))) }

func contains(sorted []string, s string) bool {
	_, ok := slices.BinarySearch(sorted, s)
	return ok
}

// Hedges reports whether a traffic policy, which may be nil, enables hedging. A call that waits for a ready pod would
// use up its retries on hedges, and a hedge would break session affinity and hashing.
func Hedges(p *nodecache.Policy) bool {
	return p != nil && p.HedgeDelay > 0 && !p.NoRetries && p.WaitForReady == 0 && !p.Affinity && p.HashKey == ""
}

// podGroup stands for the pods of an owner that share a traffic policy.
type podGroup struct {
	owner  *nodecache.Owner // nil if unknown
	policy *nodecache.Policy
}

// hedging returns the hedging that the pods allow, without a delay.
func (g podGroup) hedging() Hedging {
	if g.owner == nil || g.policy == nil || g.policy.HedgeDelay == 0 {
		return Hedging{}
	}
	listed := strings.FieldsFunc(g.policy.IdempotentMethods, func(r rune) bool { return r == ',' })
	return Hedging{
		Methods: append(listed, g.owner.IdempotentMethods()...),
		Streams: g.owner.StreamingMethods(),
	}.normalize()
}

// commonHedging returns the hedging that all pods allow, whether they are ready or not. p is their cluster's policy.
// Without pods it returns current, so that scaling to zero changes no route.
func commonHedging(p *nodecache.Policy, groups map[podGroup]struct{}, current Hedging) Hedging {
	h, first := current, true
	for g := range groups {
		if first {
			h, first = g.hedging(), false
		} else {
			h = h.Intersect(g.hedging())
		}
	}
	h.Delay, h.ClusterRetries = p.HedgeDelay, p.SetsRetries()
	return h.normalize()
}

// ProviderHedging returns the hedging of calls that are addressed only by gRPC service name.
func ProviderHedging(service string, provider []*nodecache.Owner, current Hedging) Hedging {
	p := ProviderPolicy(provider)
	if !Hedges(p) {
		return Hedging{}
	}
	groups := map[podGroup]struct{}{}
	for _, o := range provider {
		for _, pod := range slices.Concat(o.Pods, o.Starting) {
			groups[podGroup{o, pod.Policy}] = struct{}{}
		}
	}
	return commonHedging(p, groups, current).Of(service)
}

// ServiceHedging returns the hedging of calls to a Service, which need not exist.
func (r *Resolver) ServiceHedging(name nodecache.Name, current Hedging) Hedging {
	if p, _ := r.dir.PolicyBehind(name); !Hedges(p) {
		return Hedging{} // without the cost of a view
	}
	v, p := r.Service(name), r.Policy(&Target{Service: name}, nil)
	if v == nil || !Hedges(p) {
		return Hedging{}
	}
	groups := map[podGroup]struct{}{}
	for _, e := range v.Endpoints {
		switch {
		case e.Pod.Pod != nil:
			groups[podGroup{r.Owner(e.Pod.Owner), e.Pod.Policy}] = struct{}{}
		case e.Endpoint.Pod == "": // the Service's own annotations apply to an address without a pod
			groups[podGroup{r.Owner(nodecache.OwnerKey{UID: v.UID}), v.Policy}] = struct{}{}
		}
	}
	return commonHedging(p, groups, current)
}

// MayNamePod reports whether a caller in the namespace may resolve the authority to a pod of a headless Service. For
// example, db-0.db is a pod of the caller's Service db before it is Service db-0 in namespace db.
func MayNamePod(clusterDomain, namespace, authority string, isHeadless func(nodecache.Name) bool) bool {
	host, _ := SplitAuthority(authority)
	return slices.ContainsFunc(searchDNS(clusterDomain, namespace, host), func(n dnsName) bool {
		return n.pod != "" && isHeadless(n.service)
	})
}

//go:build linux

package explain

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/suggest"
	"github.com/fingerpost/fingerpost/nodecache"
)

// addIgnoredOfRoute adds the labels and annotations of a route that have no effect.
func (e *Explanation) addIgnoredOfRoute(r *nodecache.Route) {
	if r.Ignored != "" {
		e.addOnce(aboutNote, phrasef("%s %s: %s", r.Kind, r.Key(), about(r.Namespace, r.Ignored)))
	}
}

// addIgnored adds the labels and annotations of a revision's pods that have no effect.
func (e *Explanation) addIgnored(o *nodecache.Owner) {
	for _, note := range slices.Concat(each(o.Ignored, relayed), overriddenPolicies(o), unknownMethods(o)) {
		e.addOnce(aboutNote, ownerName(o)+": "+note)
	}
}

// overriddenPolicies describes the pods whose traffic policy differs from their workload's.
func overriddenPolicies(o *nodecache.Owner) (notes []phrase) {
	pods := map[string]int{}
	for _, p := range o.Pods {
		if !p.Policy.Equal(o.Policy) {
			pods[p.Policy.String()]++
		}
	}
	describe := func(policy string) phrase { return about(o.Workload.Namespace, cmp.Or(policy, "defaults")) }
	for _, policy := range slices.Sorted(maps.Keys(pods)) {
		notes = append(notes, phrasef("the traffic policy of %s (%s) has no effect: "+
			"the oldest pod of the latest revision sets the policy for all pods (%s)",
			plural(pods[policy], "pod"), describe(policy), describe(o.Policy.String())))
	}
	return notes
}

// unknownMethods describes the methods that a revision's annotations name, but that it is known not to serve.
func unknownMethods(o *nodecache.Owner) (notes []phrase) {
	type mention struct{ annotation, method string }
	mentions := map[mention]bool{}
	for _, p := range o.Pods {
		for _, l := range p.RateLimits {
			mentions[mention{annotations.RateLimits, l.Method}] = true
		}
		if p.Policy != nil {
			for method := range strings.SplitSeq(p.Policy.IdempotentMethods, ",") {
				mentions[mention{annotations.IdempotentMethods, method}] = true
			}
		}
	}
	for m := range mentions {
		if why := whyNoMethod(o, m.method); why != "" {
			notes = append(notes, about(o.Workload.Namespace, "annotation "+m.annotation+" names "+m.method+", but "+why))
		}
	}
	return sortedSet(notes)
}

// whyNoMethod returns why pkg.Service/Method or pkg.Service/* matches no method of a revision, or "" if it may match.
func whyNoMethod(o *nodecache.Owner, pattern string) string {
	service, method, ok := strings.Cut(pattern, "/")
	if !ok || nodecache.IsInfrastructure(service) {
		return ""
	}
	if services := o.CallableServices(); !slices.Contains(services, service) {
		if len(services) == 0 || hasUnlistedServices(o) || o.WhyUnknown(service) != "" {
			return ""
		}
		return "no such gRPC service was discovered" + suggest.DidYouMean(service, services)
	}
	if method == "*" || o.Info == nil {
		return ""
	}
	var methods []string
	for p := range o.Info.All() {
		for _, s := range p.Services {
			if s.Name == service {
				methods = append(methods, s.Methods...)
			}
		}
	}
	if len(methods) == 0 || slices.Contains(methods, method) {
		return ""
	}
	return "the service has no such method" + suggest.DidYouMean(method, methods)
}

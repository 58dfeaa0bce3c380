//go:build linux

package explain

import (
	"cmp"
	"maps"
	"slices"

	"github.com/fingerpost/fingerpost/internal/annotations/unmatched"
	"github.com/fingerpost/fingerpost/nodecache"
)

// addIgnoredOfRoute adds the labels and annotations of a route that have no effect.
func (e *Explanation) addIgnoredOfRoute(r *nodecache.Route) {
	if r.Ignored != "" {
		e.addOnce(aboutNote, phrasef("%s %s: %s", r.Kind, r.Key(), about(r.Namespace, r.Ignored)))
	}
}

// addRefusedRoutes adds the routes of a Service that have no effect at all, if they belong to one of the namespaces.
func (e *Explanation) addRefusedRoutes(dir *nodecache.Directory, service nodecache.Name, namespaces ...string) {
	const shown = 3
	routes := slices.DeleteFunc(dir.RefusedRoutesOf(service), func(r *nodecache.Route) bool {
		return !slices.Contains(namespaces, r.Namespace)
	})
	for _, r := range routes[:min(len(routes), shown)] {
		e.addOnce(aboutLimit, phrasef("%s %s is ignored: %s", r.Kind, r.Key(), about(r.Namespace, r.Refused)))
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
	seen := map[*nodecache.Common]bool{}
	for _, p := range o.Pods {
		if seen[p.Common] {
			continue
		}
		seen[p.Common] = true
		for _, message := range unmatched.Methods(p.Common, o) {
			notes = append(notes, about(o.Workload.Namespace, message))
		}
	}
	return sortedSet(notes)
}

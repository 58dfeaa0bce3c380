package routes

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/model"
)

// The route table for redirected calls lists the members of a [redirection.Headless] Service, so it changes with every pod.
// Only the sidecars that have called a member therefore get such a table. Their first call waits for it, as for the rules
// of a ClusterIP; see loading.go. A Service whose rules are in a namespace's tables is listed for all of its sidecars,
// which can then call it without an agent.

// costOfMember is a member's part of [tableContents.cost].
const costOfMember = 64

// headlessIndex has the headless Services that have members.
type headlessIndex struct {
	byName   map[nodecache.Name]*redirection.Headless
	byNumber map[netip.Addr][]membership
}

type membership struct {
	service nodecache.Name
	redirection.Member
}

// SetHeadless replaces a headless Service, or removes it if current is nil. All members must have numbers. It returns the
// numbers whose memberships have changed, and whether the Service is new or gone.
func (x *Index) SetHeadless(name nodecache.Name, current *redirection.Headless) (changed []netip.Addr, isToggled bool) {
	isToggled = (x.headless.byName[name] == nil) != (current == nil)
	x.markMembersStale(name)
	changed = x.headless.replace(name, current)
	x.markMembersStale(name)
	return changed, isToggled
}

// MemberPods returns the UID of the pod that a number stands for, once for each headless Service of which it is a member.
func (x *Index) MemberPods(number netip.Addr) (uids []string) {
	for _, m := range x.headless.byNumber[number] {
		uids = append(uids, m.Pod)
	}
	return uids
}

// markMembersStale marks the tables that list a Service or one of its current members.
func (x *Index) markMembersStale(service nodecache.Name) {
	for namespace := range x.callers {
		if x.loaded[namespace][service] != nil || x.hasLoadedRules(namespace, service) || x.listsMembersOf(namespace, service) {
			x.markStale(namespace, staleSharedTable)
		}
	}
}

// listsMembersOf reports whether a namespace's tables list a member of a Service, possibly for the sake of another Service.
func (x *Index) listsMembersOf(namespace string, service nodecache.Name) bool {
	h, listed := x.headless.byName[service], cmp.Or(x.callers[namespace], &caller{}).members
	return h != nil && len(listed) > 0 && slices.ContainsFunc(h.Members, func(m redirection.Member) bool { return listed[m.Number] })
}

// replace replaces a Service, and returns the numbers whose memberships have changed. current may be nil.
func (h *headlessIndex) replace(name nodecache.Name, current *redirection.Headless) (changed []netip.Addr) {
	before, after := cmp.Or(h.byName[name], &redirection.Headless{}), cmp.Or(current, &redirection.Headless{})
	left := map[redirection.Member]bool{}
	for _, m := range before.Members {
		left[m] = true
	}
	for _, m := range after.Members {
		if !left[m] || before.IsBalanced != after.IsBalanced {
			changed = append(changed, m.Number)
		}
		if !left[m] {
			put(&h.byNumber, m.Number, append(h.byNumber[m.Number], membership{name, m}))
			slices.SortFunc(h.byNumber[m.Number], func(a, b membership) int { return cmp.Compare(a.service.String(), b.service.String()) })
		}
		delete(left, m)
	}
	for m := range left {
		h.byNumber[m.Number] = slices.DeleteFunc(h.byNumber[m.Number], func(other membership) bool { return other == membership{name, m} })
		if len(h.byNumber[m.Number]) == 0 {
			delete(h.byNumber, m.Number)
		}
		changed = append(changed, m.Number)
	}
	delete(h.byName, name)
	if current != nil {
		put(&h.byName, name, current)
	}
	return changed
}

// NamesHeadless reports whether a cluster is for the calls that name a headless Service with members.
func (x *Index) NamesHeadless(ref clustername.Ref, t *endpoints.Target) bool {
	return ref.Kind == clustername.Authority && !t.OnePod && x.headless.byName[t.Service] != nil
}

// UnnamedHeadless returns the headless Services whose members a client has called without ever naming them, given its
// requested clusters. The calls to a Service with rules request none, so it is never included.
func (x *Index) UnnamedHeadless(namespace string, names []string) (services []nodecache.Name) {
	named := map[nodecache.Name]bool{}
	for _, name := range names {
		if service, _, ok := endpoints.ParseCanonicalAuthority(clustername.Parse(name).Authority); ok {
			named[service] = true
		}
	}
	isNamed := func(m membership) bool { return named[m.service] || x.hasLoadedRules(namespace, m.service) }
	for _, name := range names {
		memberships := x.headless.byNumber[clustername.Parse(name).Number]
		if slices.ContainsFunc(memberships, isNamed) {
			continue
		}
		for _, m := range memberships {
			if x.headless.byName[m.service].IsBalanced && !slices.Contains(services, m.service) {
				services = append(services, m.service)
			}
		}
	}
	return services
}

// hasLoadedRules reports whether a namespace's tables hold rules of a Service.
func (x *Index) hasLoadedRules(namespace string, service nodecache.Name) bool {
	s := x.services[service]
	return s != nil && len(s.routes) > 0 && x.isLoaded(namespace, s)
}

// listedHeadless returns the headless Services that all sidecars of a namespace need, and those that its callers need.
func (x *Index) listedHeadless(namespace string) (forAll, forCallers []nodecache.Name) {
	for name := range x.headless.byName {
		if x.hasLoadedRules(namespace, name) {
			forAll = append(forAll, name)
		} else if x.loaded[namespace][name] != nil {
			forCallers = append(forCallers, name)
		}
	}
	return forAll, append(forCallers, forAll...)
}

// headlessCost returns the size of the members in a namespace's largest table.
func (x *Index) headlessCost(namespace string) (cost int) {
	_, listed := x.listedHeadless(namespace)
	for _, name := range listed {
		cost += costOfMember * len(x.headless.byName[name].Members)
	}
	return cost
}

// listedMemberships returns the memberships of a number that belong in route tables.
func (x *Index) listedMemberships(number netip.Addr) (listed []membership) {
	for _, m := range x.headless.byNumber[number] {
		// After its Service has opted out, a member's calls get GOAWAY, unless that would only bring the client back.
		if x.headless.byName[m.service].IsBalanced || !x.getsNewConnections(m.Member) {
			listed = append(listed, m)
		}
	}
	return listed
}

// listedMembers returns the numbers that a table with some Services lists.
func (x *Index) listedMembers(services []nodecache.Name) map[netip.Addr]bool {
	numbers := map[netip.Addr]bool{}
	for _, name := range services {
		for _, m := range x.headless.byName[name].Members {
			if len(x.listedMemberships(m.Number)) > 0 {
				numbers[m.Number] = true
			}
		}
	}
	return numbers
}

// memberDestinations returns a destination for each combination of Service ports that a member of the services has. That
// includes its other Services, whose rules its calls could otherwise skip. routed are the namespace's other destinations.
func (x *Index) memberDestinations(namespace string, services []nodecache.Name, routed []destination) []model.Destination {
	var all []model.Destination
	indexByName := map[string]int{}
	for _, number := range sortedKeys(x.listedMembers(services), netip.Addr.Compare) {
		memberships := x.listedMemberships(number)
		name := "headless"
		for _, m := range memberships {
			name += fmt.Sprintf("/%s/%d:%d", m.service, m.Port, m.Addr.Port())
		}
		i, exists := indexByName[name]
		if !exists {
			i = len(all)
			indexByName[name] = i
			all = append(all, x.memberDestination(namespace, name, memberships, routed))
		}
		all[i].Numbers = append(all[i].Numbers, number)
	}
	return all
}

// getsNewConnections reports whether the kernel still redirects to a member's number. If another pod has the member's
// address, new connections get another number.
func (x *Index) getsNewConnections(m redirection.Member) bool {
	number, _ := x.options.Number(m.Addr)
	return number == m.Number && x.options.IsProxied != nil && x.options.IsProxied(m.Addr)
}

// memberDestination returns a destination without its numbers.
func (x *Index) memberDestination(namespace, name string, memberships []membership, routed []destination) model.Destination {
	d := model.Destination{Name: name}
	var services []nodecache.Name
	for _, m := range memberships {
		of := model.Membership{Service: m.service, PodPort: m.Addr.Port(), IsBalanced: x.headless.byName[m.service].IsBalanced}
		ownName := m.service.String() // of its hedged methods
		if s := x.services[m.service]; s != nil && s.hasRules(namespace, m.Port) {
			of.Rules = model.Unloaded
			ownName = routedHostName(m.service, m.Port)
		}
		if i := slices.IndexFunc(routed, func(own destination) bool { return own.Name == ownName }); i >= 0 {
			of.Rules = routed[i].Rules
			of.Routes = routed[i].Routes
			of.TLSRoutes = routed[i].TLSRoutes
		}
		d.MemberOf = append(d.MemberOf, of)
		services = append(services, m.service)
	}
	d.HidesTrace = x.HidesTrace(services...)
	return d
}

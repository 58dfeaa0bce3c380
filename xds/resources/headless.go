package resources

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/model"
)

// The route table for redirected calls lists the members of a [redirection.Headless] Service, so it changes with every pod.
// Only the sidecars that have called a member therefore get such a table. Their first call waits for it, as for the rules
// of a ClusterIP; see loaded_rules.go. A Service whose rules are in a namespace's tables is listed for all of its sidecars,
// which can then call it without an agent.

// costOfMember is a member's part of [tableContents.cost].
const costOfMember = 64

// headlessIndex has the headless Services that have members. It is guarded by Compiler.mu.
type headlessIndex struct {
	byName   map[nodecache.Name]*redirection.Headless
	byNumber map[netip.Addr][]membership
}

type membership struct {
	service nodecache.Name
	redirection.Member
}

// headlessTableScope returns the scope of the table that hides the one in [redirectTableScope] for [Client.CallsHeadless].
func headlessTableScope(namespace string) xds.Scope {
	return xds.TableScope(namespace, "redirected/headless")
}

// SetHeadless replaces some headless Services, and returns the resulting update. All members must have numbers. A nil
// value removes a Service.
func (c *Compiler) SetHeadless(dir Services, changed map[nodecache.Name]*redirection.Headless) xds.Update {
	c.mu.Lock()
	defer c.mu.Unlock()
	var toggled []nodecache.Name
	for name, current := range changed {
		if (c.headless.byName[name] == nil) != (current == nil) {
			toggled = append(toggled, name)
		}
		c.markMembersStale(name)
		for _, number := range c.headless.replace(name, current) {
			maps.Copy(c.dependents.stale, c.dependents.bySubject[endpoints.Subject{Addr: number}])
		}
		c.markMembersStale(name)
	}
	c.recompile(c.resolver(dir), invalidation{services: toggled})
	return c.takeUpdate()
}

// markMembersStale marks the tables that list a Service or one of its current members. c.mu must be held.
func (c *Compiler) markMembersStale(service nodecache.Name) {
	for namespace := range c.modes {
		if c.loaded[namespace][service] != nil || c.hasLoadedRules(namespace, service) || c.listsMembersOf(namespace, service) {
			c.markStale(namespace, staleSharedTable)
		}
	}
}

// listsMembersOf reports whether a namespace's tables list a member of a Service, possibly for the sake of another Service.
// c.mu must be held for reading or writing.
func (c *Compiler) listsMembersOf(namespace string, service nodecache.Name) bool {
	h, listed := c.headless.byName[service], c.tableMembers[namespace]
	return h != nil && len(listed) > 0 && slices.ContainsFunc(h.Members, func(m redirection.Member) bool { return listed[m.Number] })
}

// replace replaces a Service, and returns the numbers whose memberships have changed. current may be nil.
func (x *headlessIndex) replace(name nodecache.Name, current *redirection.Headless) (changed []netip.Addr) {
	before, after := cmp.Or(x.byName[name], &redirection.Headless{}), cmp.Or(current, &redirection.Headless{})
	left := map[redirection.Member]bool{}
	for _, m := range before.Members {
		left[m] = true
	}
	for _, m := range after.Members {
		if !left[m] || before.IsBalanced != after.IsBalanced {
			changed = append(changed, m.Number)
		}
		if !left[m] {
			put(&x.byNumber, m.Number, append(x.byNumber[m.Number], membership{name, m}))
			slices.SortFunc(x.byNumber[m.Number], func(a, b membership) int { return cmp.Compare(a.service.String(), b.service.String()) })
		}
		delete(left, m)
	}
	for m := range left {
		x.byNumber[m.Number] = slices.DeleteFunc(x.byNumber[m.Number], func(other membership) bool { return other == membership{name, m} })
		if len(x.byNumber[m.Number]) == 0 {
			delete(x.byNumber, m.Number)
		}
		changed = append(changed, m.Number)
	}
	delete(x.byName, name)
	if current != nil {
		put(&x.byName, name, current)
	}
	return changed
}

// namesHeadless reports whether a cluster is for the calls that name a headless Service with members. c.mu must be held for
// reading or writing.
func (c *Compiler) namesHeadless(ref clustername.Ref, t *endpoints.Target) bool {
	return ref.Kind == clustername.Authority && !t.OnePod && c.headless.byName[t.Service] != nil
}

// resolveHeadless records whether a requested cluster belongs to a headless Service. The target of a member's number becomes
// empty once another pod has its address. c.mu must be held.
func (c *Compiler) resolveHeadless(q *requestedCluster, t *endpoints.Target) {
	q.isHeadless = c.namesHeadless(q.ref, t)
	for _, m := range c.headless.byNumber[q.ref.Number] {
		q.isHeadless = true
		if len(t.Candidates) > 0 && t.Candidates[0].Pod.UID != m.Pod {
			*t = endpoints.Target{Subjects: t.Subjects, Reason: "the pod that this connection dialed no longer exists"}
		}
	}
}

// CallsHeadless reports whether a client that has requested some clusters needs [Client.CallsHeadless].
func (c *Compiler) CallsHeadless(namespace string, names []string) bool {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return slices.ContainsFunc(names, func(name string) bool {
		q := c.requested[requestID{namespace, name}]
		return q != nil && q.isHeadless
	})
}

// UnnamedHeadless returns the headless Services whose members a client has called without ever naming them, given its
// requested clusters. The calls to a Service with rules request none, so it is never included.
func (c *Compiler) UnnamedHeadless(namespace string, names []string) (services []nodecache.Name) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	named := map[nodecache.Name]bool{}
	for _, name := range names {
		if service, _, ok := endpoints.ParseCanonicalAuthority(clustername.Parse(name).Authority); ok {
			named[service] = true
		}
	}
	isNamed := func(m membership) bool { return named[m.service] || c.hasLoadedRules(namespace, m.service) }
	for _, name := range names {
		memberships := c.headless.byNumber[clustername.Parse(name).Number]
		if slices.ContainsFunc(memberships, isNamed) {
			continue
		}
		for _, m := range memberships {
			if c.headless.byName[m.service].IsBalanced && !slices.Contains(services, m.service) {
				services = append(services, m.service)
			}
		}
	}
	return services
}

// hasLoadedRules reports whether a namespace's tables hold rules of a Service. c.mu must be held for reading or writing.
func (c *Compiler) hasLoadedRules(namespace string, service nodecache.Name) bool {
	s := c.routed[service]
	return s != nil && len(s.routes) > 0 && c.isLoaded(namespace, s)
}

// listedHeadless returns the headless Services that all sidecars of a namespace need, and those that its callers need.
// c.mu must be held for reading or writing.
func (c *Compiler) listedHeadless(namespace string) (forAll, forCallers []nodecache.Name) {
	for name := range c.headless.byName {
		if c.hasLoadedRules(namespace, name) {
			forAll = append(forAll, name)
		} else if c.loaded[namespace][name] != nil {
			forCallers = append(forCallers, name)
		}
	}
	return forAll, append(forCallers, forAll...)
}

// headlessCost returns the size of the members in a namespace's largest table. c.mu must be held for reading or writing.
func (c *Compiler) headlessCost(namespace string) (cost int) {
	_, listed := c.listedHeadless(namespace)
	for _, name := range listed {
		cost += costOfMember * len(c.headless.byName[name].Members)
	}
	return cost
}

// listedMemberships returns the memberships of a number that belong in route tables. c.mu must be held for reading or
// writing.
func (c *Compiler) listedMemberships(number netip.Addr) (listed []membership) {
	for _, m := range c.headless.byNumber[number] {
		// After its Service has opted out, a member's calls get GOAWAY, unless that would only bring the client back.
		if c.headless.byName[m.service].IsBalanced || !c.getsNewConnections(m.Member) {
			listed = append(listed, m)
		}
	}
	return listed
}

// listedMembers returns the numbers that a table with some Services lists. c.mu must be held for reading or writing.
func (c *Compiler) listedMembers(services []nodecache.Name) map[netip.Addr]bool {
	numbers := map[netip.Addr]bool{}
	for _, name := range services {
		for _, m := range c.headless.byName[name].Members {
			if len(c.listedMemberships(m.Number)) > 0 {
				numbers[m.Number] = true
			}
		}
	}
	return numbers
}

// memberDestinations returns a destination for each combination of Service ports that a member of the services has. That
// includes its other Services, whose rules its calls could otherwise skip. routed are the namespace's other destinations.
// c.mu must be held for reading or writing.
func (c *Compiler) memberDestinations(namespace string, services []nodecache.Name, routed []destination) []model.Destination {
	var all []model.Destination
	indexByName := map[string]int{}
	for _, number := range sortedKeys(c.listedMembers(services), netip.Addr.Compare) {
		memberships := c.listedMemberships(number)
		name := "headless"
		for _, m := range memberships {
			name += fmt.Sprintf("/%s/%d:%d", m.service, m.Port, m.Addr.Port())
		}
		i, exists := indexByName[name]
		if !exists {
			i = len(all)
			indexByName[name] = i
			all = append(all, c.memberDestination(namespace, name, memberships, routed))
		}
		all[i].Numbers = append(all[i].Numbers, number)
	}
	return all
}

// getsNewConnections reports whether the kernel still redirects to a member's number. If another pod has the member's
// address, new connections get another number.
func (c *Compiler) getsNewConnections(m redirection.Member) bool {
	number, _ := c.options.Number(m.Addr)
	return number == m.Number && c.options.IsProxied != nil && c.options.IsProxied(m.Addr)
}

// memberDestination returns a destination without its numbers. c.mu must be held for reading or writing.
func (c *Compiler) memberDestination(namespace, name string, memberships []membership, routed []destination) model.Destination {
	d := model.Destination{Name: name}
	var services []nodecache.Name
	for _, m := range memberships {
		of := model.Membership{Service: m.service, PodPort: m.Addr.Port(), IsBalanced: c.headless.byName[m.service].IsBalanced}
		ownName := m.service.String() // of its hedged methods
		if s := c.routed[m.service]; s != nil && s.hasRules(namespace, m.Port) {
			of.Rules = model.Unloaded
			ownName = routedHostName(m.service, m.Port)
		}
		if i := slices.IndexFunc(routed, func(own destination) bool { return own.Name == ownName }); i >= 0 {
			of.Rules = routed[i].Rules
			of.Routes = routed[i].Routes
		}
		d.MemberOf = append(d.MemberOf, of)
		services = append(services, m.service)
	}
	d.HidesTrace = c.hidesTrace(services...)
	return d
}

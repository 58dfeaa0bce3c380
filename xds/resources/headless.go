package resources

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/model"
)

// The route table for redirected calls lists the members of a [redirection.Headless] Service, so it changes with every pod.
// Only the sidecars that have called a member therefore get such a table, and their first calls go to the dialed pod. A
// Service whose rules are in a namespace's tables is listed for all of its sidecars, so that no call skips them.

// costOfMember is a member's part of [tableContents.cost].
const costOfMember = 64

// headlessIndex has the headless Services that have members. It is guarded by Compiler.mu.
type headlessIndex struct {
	byName   map[nodecache.Name]*redirection.Headless
	byNumber map[netip.Addr][]membership
}

type membership struct {
	service nodecache.Name
	pod     string // UID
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
		for _, number := range c.headless.replace(name, current) {
			maps.Copy(c.dependents.stale, c.dependents.bySubject[endpoints.Subject{Addr: number}])
		}
		for namespace := range c.modes {
			if c.loaded[namespace][name] != nil || c.hasLoadedRules(namespace, name) {
				c.markStale(namespace, staleSharedTable)
			}
		}
	}
	c.recompile(c.resolver(dir), invalidation{services: toggled})
	return c.takeUpdate()
}

// replace replaces a Service, and returns the numbers that have joined or left it. current may be nil.
func (x *headlessIndex) replace(name nodecache.Name, current *redirection.Headless) (changed []netip.Addr) {
	left := map[netip.Addr]bool{}
	for _, m := range cmp.Or(x.byName[name], &redirection.Headless{}).Members {
		left[m.Number] = true
	}
	for _, m := range cmp.Or(current, &redirection.Headless{}).Members {
		if left[m.Number] {
			delete(left, m.Number)
			continue
		}
		put(&x.byNumber, m.Number, append(x.byNumber[m.Number], membership{name, m.Pod}))
		changed = append(changed, m.Number)
	}
	for number := range left {
		x.byNumber[number] = slices.DeleteFunc(x.byNumber[number], func(m membership) bool { return m.service == name })
		if len(x.byNumber[number]) == 0 {
			delete(x.byNumber, number)
		}
		changed = append(changed, number)
	}
	delete(x.byName, name)
	if current != nil {
		put(&x.byName, name, current)
	}
	return changed
}

// resolveHeadless makes a namespace's tables list the headless Services to which a requested cluster belongs. The target
// of a member's number becomes empty once another pod has its address. c.mu must be held.
func (c *Compiler) resolveHeadless(q *requestedCluster, t *endpoints.Target) {
	q.isHeadless = q.ref.Kind == clustername.Authority && !t.OnePod && c.headless.byName[t.Service] != nil
	if q.isHeadless {
		c.load(q.namespace, t.Service)
	}
	for _, m := range c.headless.byNumber[q.ref.Number] {
		q.isHeadless = true
		c.load(q.namespace, m.service)
		if len(t.Candidates) > 0 && t.Candidates[0].Pod.UID != m.pod {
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

// listedHeadless returns the headless Services that all sidecars of a namespace need, and those that its callers need, sorted.
// c.mu must be held for reading or writing.
func (c *Compiler) listedHeadless(namespace string) (forAll, forCallers []nodecache.Name) {
	for name := range c.headless.byName {
		if c.hasLoadedRules(namespace, name) {
			forAll = append(forAll, name)
		} else if c.loaded[namespace][name] != nil {
			forCallers = append(forCallers, name)
		}
	}
	forCallers = append(forCallers, forAll...)
	byName := func(a, b nodecache.Name) int { return strings.Compare(a.String(), b.String()) }
	slices.SortFunc(forAll, byName)
	slices.SortFunc(forCallers, byName)
	return forAll, forCallers
}

// headlessCost returns the size of the members in a namespace's largest table. c.mu must be held for reading or writing.
func (c *Compiler) headlessCost(namespace string) (cost int) {
	_, listed := c.listedHeadless(namespace)
	for _, name := range listed {
		cost += costOfMember * len(c.headless.byName[name].Members)
	}
	return cost
}

// headlessPort is what the members of one Service port have in common, if their pods listen on the same port.
type headlessPort struct {
	service       nodecache.Name
	port, podPort uint16
}

// memberDestinations returns a destination for each combination of Service ports that a member has. routed are the
// namespace's other destinations. c.mu must be held for reading or writing.
func (c *Compiler) memberDestinations(services []nodecache.Name, routed []destination) []model.Destination {
	portsOf := map[netip.Addr][]headlessPort{}
	for _, name := range services {
		h := c.headless.byName[name]
		for _, m := range h.Members {
			if !h.IsBalanced && c.getsNewConnections(m) {
				continue // GOAWAY would only bring the client back here
			}
			portsOf[m.Number] = append(portsOf[m.Number], headlessPort{name, m.Port, m.Addr.Port()})
		}
	}
	var hosts []model.Destination
	var combinations [][]headlessPort // of hosts
	for _, number := range sortedKeys(portsOf, netip.Addr.Compare) {
		i := slices.IndexFunc(combinations, func(ports []headlessPort) bool { return slices.Equal(ports, portsOf[number]) })
		if i < 0 {
			i, combinations = len(hosts), append(combinations, portsOf[number])
			hosts = append(hosts, c.memberDestination(portsOf[number], routed))
		}
		hosts[i].Numbers = append(hosts[i].Numbers, number)
	}
	return hosts
}

// getsNewConnections reports whether the kernel still redirects to a member's number. If another pod has the member's
// address, new connections get another number.
func (c *Compiler) getsNewConnections(m redirection.Member) bool {
	number, _ := c.options.Number(m.Addr)
	return number == m.Number && c.options.IsProxied != nil && c.options.IsProxied(m.Addr)
}

// memberDestination returns a destination without its numbers. c.mu must be held for reading or writing.
func (c *Compiler) memberDestination(ports []headlessPort, routed []destination) model.Destination {
	d := model.Destination{Name: "headless"}
	for _, p := range ports {
		d.Name += fmt.Sprintf("/%s:%d", p.service, p.podPort)
		m := model.Membership{Service: p.service, PodPort: p.podPort, IsBalanced: c.headless.byName[p.service].IsBalanced}
		// The destination of a port with rules precedes that of the Service's hedged methods.
		i := slices.IndexFunc(routed, func(own destination) bool {
			return own.Name == routedHostName(p.service, p.port) || own.Name == p.service.String()
		})
		if i >= 0 {
			m.Rules = routed[i].Rules
			m.Routes = routed[i].Routes
		}
		d.MemberOf = append(d.MemberOf, m)
	}
	return d
}

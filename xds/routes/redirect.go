package routes

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/fingerpost/fingerpost/internal/numbering"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/model"
)

// ResetNumbers starts a series of redirect addresses. Tables for redirected calls are built only from then on.
func (x *Index) ResetNumbers() {
	x.hasNumbers = true
	for _, c := range x.callers {
		c.addrs = nil
		c.members = nil
	}
}

// RefreshNumbers marks the tables that list some destinations, whose redirect addresses have changed.
func (x *Index) RefreshNumbers(changed []redirection.Numbered) {
	hasRules := !x.preloadsAll() && slices.ContainsFunc(changed, func(n redirection.Numbered) bool {
		_, ok := slices.BinarySearchFunc(x.routedAddrs.all(), n.Addr, netip.AddrPort.Compare)
		return ok
	})
	for namespace, c := range x.callers {
		if slices.ContainsFunc(changed, func(n redirection.Numbered) bool { return c.addrs[n.Addr] }) {
			x.Invalidate(namespace)
		} else if hasRules && c.addrs != nil {
			x.markStale(namespace, staleSharedTable|x.urgencyOf(namespace))
		}
	}
}

// buildRedirectTables builds a namespace's tables for redirected calls. The dialed address selects their destinations, not
// the authority.
func (x *Index) buildRedirectTables(t *Tables, hosts []destination) {
	if !x.hasNumbers {
		return
	}
	hosts = slices.DeleteFunc(slices.Clone(hosts), func(h destination) bool { return h.Rules == model.Unloaded })
	c, consumed := x.callers[t.Namespace], x.consumedAddrs(t.Namespace)
	c.addrs = map[netip.AddrPort]bool{}
	for _, h := range append(slices.Clip(hosts), destination{addrs: x.unsharedAddrs()}, destination{addrs: consumed}) {
		for _, addr := range h.addrs {
			c.addrs[numbering.Key(addr)] = true
		}
	}
	var withRules []netip.AddrPort
	if !x.preloadsAll() {
		withRules = slices.Concat(x.routedAddrs.all(), consumed)
	}
	numbered := x.numberDestinations(hosts, withRules)
	listing := func(headless []nodecache.Name) *model.Table {
		table := x.newTable(t.Namespace, nil)
		table.Kept = slices.Sorted(maps.Keys(x.kept[t.Namespace]))
		table.Destinations = slices.Concat(numbered, x.memberDestinations(t.Namespace, headless, hosts))
		return table
	}
	forAll, forCallers := x.listedHeadless(t.Namespace)
	c.members = x.listedMembers(forCallers)
	t.Redirect = listing(forAll)
	if len(forCallers) > len(forAll) {
		t.WithMembers = listing(forCallers)
	}
}

// SetKept records whether a namespace's cluster for redirected calls is among [model.Table.Kept].
func (x *Index) SetKept(namespace, cluster string, isKept bool) {
	if x.kept[namespace][cluster] == isKept {
		return
	}
	if x.kept[namespace] == nil {
		x.kept[namespace] = map[string]bool{}
	}
	if isKept {
		x.kept[namespace][cluster] = true
	} else {
		delete(x.kept[namespace], cluster)
	}
	if len(x.kept[namespace]) == 0 {
		delete(x.kept, namespace)
	}
	x.markStale(namespace, staleSharedTable)
}

// consumedAddrs returns the addresses of other namespaces' Services to which a namespace has attached routes, sorted.
func (x *Index) consumedAddrs(namespace string) (addrs []netip.AddrPort) {
	for s := range x.parents[namespace] {
		if s.name.Namespace != namespace {
			addrs = append(addrs, s.routedAddrs(namespace)...)
		}
	}
	slices.SortFunc(addrs, netip.AddrPort.Compare)
	return addrs
}

// numberDestinations returns the destinations that have redirect addresses. It adds one for the other addresses withRules,
// and one for the other [Index.unsharedAddrs].
func (x *Index) numberDestinations(all []destination, withRules []netip.AddrPort) []model.Destination {
	taken := make(map[netip.Addr]bool, len(withRules)) // two Services can share an address while one is being deleted
	var numbered []model.Destination
	add := func(d model.Destination, addrs []netip.AddrPort) {
		for _, addr := range addrs {
			if number, ok := x.options.Number(addr); ok && !taken[number] {
				taken[number] = true
				d.Numbers = append(d.Numbers, number)
			}
		}
		if len(d.Numbers) > 0 {
			numbered = append(numbered, d)
		}
	}
	for _, d := range all {
		if d.Rules == model.Loaded {
			add(d.Destination, d.addrs)
		}
	}
	add(model.Destination{Name: "unloaded", Rules: model.Unloaded}, withRules)
	for _, d := range all {
		if d.Rules == model.NoRules {
			add(d.Destination, d.addrs)
		}
	}
	add(model.Destination{Name: "by-service"}, x.unsharedAddrs())
	return numbered
}

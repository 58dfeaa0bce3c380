package resources

import (
	"net/netip"
	"slices"

	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// reloadHeadless updates the members of a Service, and reports whether the destinations changed.
func (d *Destinations) reloadHeadless(r *endpoints.Resolver, name nodecache.Name) (changed bool) {
	v, old := r.Service(name), d.members[name]
	var current []redirection.Member
	var rules []redirection.Destination
	switch {
	case v == nil || !v.Headless:
		delete(d.members, name)
	case v.BalancesPods:
		current, rules = r.Members(v, d.dir.RoutesOf(name))
		d.members[name] = &redirection.Headless{IsBalanced: true, Members: current}
	default:
		d.members[name] = &redirection.Headless{}
	}
	if old == nil && d.members[name] == nil {
		return false
	}
	var before []redirection.Member
	if old != nil {
		before = old.Members
	}
	isSame := old != nil && d.members[name] != nil && old.IsBalanced == v.BalancesPods && slices.Equal(before, current)
	if !isSame && d.changed != nil {
		put(&d.changedMembers, name, d.members[name])
	}
	changed = d.replace(d.ofMembers, d.memberRules[name], rules)
	if len(rules) > 0 {
		d.memberRules[name] = rules
	} else {
		delete(d.memberRules, name)
	}
	return changed
}

// podAt returns the address of a pod with its rule, which is zero if there is none.
func (d *Destinations) podAt(addr netip.AddrPort) redirection.Destination {
	to := d.ofPods.at(addr)
	if d.ofMembers[addr] != nil {
		to.Headless = true
		to.KnownGRPC = d.ofMembers.at(addr).KnownGRPC
		to.HasRules = slices.ContainsFunc(d.ofMembers[addr], func(r redirection.Rule) bool { return r.HasRules })
	}
	return to
}

// sortedPods returns the destinations of all pods.
func (d *Destinations) sortedPods() []redirection.Destination {
	all := slices.Concat(d.ofPods.sorted(), d.ofMembers.sorted())
	slices.SortFunc(all, compareAddrs)
	all = slices.CompactFunc(all, func(a, b redirection.Destination) bool { return a.Addr == b.Addr })
	for i := range all {
		all[i] = d.podAt(all[i].Addr)
	}
	return all
}

// Headless returns all headless Services, and restarts the recording for [Destinations.TakeHeadless]. Their members have no
// numbers. The result is valid until the next change, and must not be modified.
func (d *Destinations) Headless() map[nodecache.Name]*redirection.Headless {
	d.changedMembers = nil
	return d.members
}

// TakeHeadless is like [Destinations.Headless], but returns only the Services that have changed since either was called. The
// value of a deleted Service is nil.
func (d *Destinations) TakeHeadless() map[nodecache.Name]*redirection.Headless {
	changed := d.changedMembers
	d.changedMembers = nil
	return changed
}

// Repeat makes the next [Destinations.TakeChanges] include an address, because the kernel has lost its rule.
func (d *Destinations) Repeat(addr netip.AddrPort) {
	if d.changed != nil {
		d.changed[addr] = struct{}{}
	}
}

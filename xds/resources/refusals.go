package resources

import (
	"net/netip"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources/internal/endpoints"
)

// refusal is a proxied Service address without endpoints. It keeps its rule, so that no connection bypasses the sidecar
// when the first endpoint appears.
type refusal struct {
	addr netip.AddrPort
	// grace is [UnreadyGrace] if the address has just lost its endpoints, and 0 if it never had any.
	grace time.Duration
	since time.Time // when [Destinations.Refused] first saw the address, or zero
}

// setRefusals updates a Service's refusals. It must be called before all replaces the Service's destinations.
func (d *Destinations) setRefusals(r *endpoints.Resolver, name nodecache.Name, all []redirection.Destination) {
	old := d.refusals[name]
	delete(d.refusals, name)
	r, _ = r.Condense(r.Service(name))
	for _, to := range all {
		if !isBalanced(to.Rule) || to.Routed {
			continue
		}
		if t := r.Resolve(name.Namespace, to.Addr.String(), ""); !r.RefusesCallers(&t) {
			continue
		}
		next := &refusal{addr: to.Addr}
		wasProxied := func(p redirection.Destination) bool { return p.Addr == to.Addr && isBalanced(p.Rule) }
		if i := slices.IndexFunc(old, func(f *refusal) bool { return f.addr == to.Addr }); i >= 0 {
			next = old[i]
		} else if slices.ContainsFunc(d.services[name], wasProxied) {
			next.grace = UnreadyGrace
		}
		d.refusals[name] = append(d.refusals[name], next)
	}
	d.isSettled = d.isSettled && slices.Equal(old, d.refusals[name])
}

func isBalanced(r redirection.Rule) bool { return r.Proxy == redirection.AllCallers || r.Detected }

// Refused returns the addresses to which new connections must fail, in no particular order: the proxied Service ports
// without a route and wait-for-ready that have had no endpoints for [UnreadyGrace]. Call it after each
// [Destinations.Apply], and about once per second. Successive results can share their elements.
func (d *Destinations) Refused(now time.Time) (addrs []netip.AddrPort) {
	if d.isSettled {
		return d.refused
	}
	d.isSettled = true
	for _, all := range d.refusals {
		for _, f := range all {
			if f.since.IsZero() {
				f.since = now
			}
			if now.Sub(f.since) >= f.grace {
				addrs = append(addrs, f.addr)
			} else {
				d.isSettled = false
			}
		}
	}
	d.refused = slices.Clip(addrs)
	return d.refused
}

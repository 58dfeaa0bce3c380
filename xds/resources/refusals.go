package resources

import (
	"net/netip"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// refusal is a proxied Service address without endpoints. It keeps its rule, so that no connection bypasses the sidecar
// when the first endpoint appears.
type refusal struct {
	addr netip.AddrPort
	// grace is [UnreadyGrace] if the address has just lost its endpoints, and 0 if it never had any.
	grace time.Duration
	since time.Time // when [Destinations.Refused] first saw the address, or zero
	index int       // in refusedList.due, unless the refusal is pending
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
			old = slices.Delete(old, i, i+1)
		} else {
			if slices.ContainsFunc(d.services[name], wasProxied) {
				next.grace = UnreadyGrace
			}
			d.refused.add(next)
		}
		d.refusals[name] = append(d.refusals[name], next)
	}
	for _, f := range old {
		d.refused.remove(f)
	}
}

func isBalanced(r redirection.Rule) bool { return r.Proxy == redirection.AllCallers || r.Detected }

// Refused returns the addresses to which new connections must fail, in no particular order: the proxied Service ports
// without a route and wait-for-ready that have had no endpoints for [UnreadyGrace]. Call it after each
// [Destinations.Apply], and about once per second. Successive results share their elements, so clone a result to keep it.
func (d *Destinations) Refused(now time.Time) (addrs []netip.AddrPort) {
	d.refused.promote(now)
	return slices.Clip(d.refused.addrs)
}

// refusedList has all refusals, in a form that can be updated without visiting those of other Services.
type refusedList struct {
	pending map[*refusal]struct{} // new, or within their grace period
	due     []*refusal
	addrs   []netip.AddrPort // of due, in the same order
}

func (l *refusedList) add(f *refusal) {
	if l.pending == nil {
		l.pending = map[*refusal]struct{}{}
	}
	l.pending[f] = struct{}{}
}

func (l *refusedList) remove(f *refusal) {
	if _, isPending := l.pending[f]; isPending {
		delete(l.pending, f)
		return
	}
	last := len(l.due) - 1
	moved := l.due[last]
	moved.index = f.index
	l.due[f.index] = moved
	l.addrs[f.index] = moved.addr
	l.due = slices.Delete(l.due, last, last+1)
	l.addrs = l.addrs[:last]
}

// promote makes the refusals due whose grace period has ended.
func (l *refusedList) promote(now time.Time) {
	for f := range l.pending {
		if f.since.IsZero() {
			f.since = now
		}
		if now.Sub(f.since) >= f.grace {
			delete(l.pending, f)
			f.index = len(l.due)
			l.due = append(l.due, f)
			l.addrs = append(l.addrs, f.addr)
		}
	}
	if len(l.pending) == 0 {
		l.pending = nil // an emptied map keeps its size, and iterating over it stays slow
	}
}

package numbering

import (
	"net/netip"

	"github.com/fingerpost/fingerpost/internal/budget/fairshare"
	"github.com/fingerpost/fingerpost/internal/redirection"
)

// waitlist has the destinations for which there is no room.
type waitlist struct {
	groups map[netip.AddrPort]group
	rules  map[group]map[netip.AddrPort]redirection.Rule
}

func newWaitlist() waitlist {
	return waitlist{map[netip.AddrPort]group{}, map[group]map[netip.AddrPort]redirection.Rule{}}
}

// add adds a destination that is not waiting yet.
func (w waitlist) add(to netip.AddrPort, g group, rule redirection.Rule) {
	if w.rules[g] == nil {
		w.rules[g] = map[netip.AddrPort]redirection.Rule{}
	}
	w.groups[to] = g
	w.rules[g][to] = rule
}

// remove removes a destination, if it is waiting.
func (w waitlist) remove(to netip.AddrPort) {
	g, isWaiting := w.groups[to]
	if !isWaiting {
		return
	}
	delete(w.groups, to)
	delete(w.rules[g], to)
	if len(w.rules[g]) == 0 {
		delete(w.rules, g)
	}
}

// largestNamespace returns the namespace with the most waiting destinations.
func (w waitlist) largestNamespace() string {
	usage := fairshare.Usage{}
	for g, rules := range w.rules {
		usage.Add(g.namespace, len(rules))
	}
	namespace, _ := usage.Largest()
	return namespace
}

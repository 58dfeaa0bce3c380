package resources

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/fingerpost/fingerpost/internal/redirection"
)

// destinationIndex has the rules of Services or of pods by address. An address can have several rules while one of its
// holders is being deleted. The latest one applies.
type destinationIndex map[netip.AddrPort][]redirection.Rule

// replace replaces some destinations with others, and reports the addresses that differ.
func (x destinationIndex) replace(old, current []redirection.Destination, changed func(netip.AddrPort)) {
	for len(old)+len(current) > 0 { // both are sorted by address
		switch {
		case len(old) > 0 && len(current) > 0 && old[0] == current[0]:
			old, current = old[1:], current[1:]
		case len(old) > 0 && (len(current) == 0 || compareAddrs(old[0], current[0]) <= 0):
			to := old[0]
			i := slices.Index(x[to.Addr], to.Rule)
			if x[to.Addr] = slices.Delete(x[to.Addr], i, i+1); len(x[to.Addr]) == 0 {
				delete(x, to.Addr)
			}
			changed(to.Addr)
			old = old[1:]
		default:
			to := current[0]
			x[to.Addr] = append(x[to.Addr], to.Rule)
			changed(to.Addr)
			current = current[1:]
		}
	}
}

// at returns an address with its rule, which is zero if there is none.
func (x destinationIndex) at(addr netip.AddrPort) redirection.Destination {
	to := redirection.Destination{Addr: addr}
	if rules := x[addr]; len(rules) > 0 {
		to.Rule = rules[len(rules)-1]
	}
	return to
}

func (x destinationIndex) sorted() []redirection.Destination {
	all := make([]redirection.Destination, 0, len(x))
	for _, addr := range slices.SortedFunc(maps.Keys(x), netip.AddrPort.Compare) {
		all = append(all, x.at(addr))
	}
	return all
}

func compareAddrs(a, b redirection.Destination) int { return a.Addr.Compare(b.Addr) }

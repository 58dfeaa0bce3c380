package callhistory

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
)

// All returns the call history. If namespace is set, it returns only the entries whose caller or callee is in it.
func (h *History) All(namespace string) callstats.History {
	return h.selectUses(func(u use) bool {
		return namespace == "" || strings.HasPrefix(u.caller.name, namespace+"/") || strings.HasPrefix(u.callee, namespace+"/")
	})
}

// Callers returns the uses of a workload's methods within the given number of days. isMethod filters by
// pkg.Service/Method.
func (h *History) Callers(of callstats.Party, isMethod func(string) bool, days int) []callstats.Use {
	if h == nil {
		return nil
	}
	callee, begin := of.String(), dayOf(time.Now())-day(days)
	return h.selectUses(func(u use) bool { return u.callee == callee && u.last >= begin && isMethod(u.method) }).Uses
}

// selectUses returns the uses that match keep, sorted by callee, method and caller.
func (h *History) selectUses(keep func(use) bool) callstats.History {
	h.lock()
	defer h.mu.Unlock()
	out := callstats.History{Since: h.since.String(), Uses: []callstats.Use{}}
	for _, w := range h.uses.callers {
		for c, s := range w.uses {
			if keep(use{w, c, s}) {
				out.Uses = append(out.Uses, callstats.Use{
					Caller: party(w.name), Callee: party(c.callee), Method: c.method, First: s.first.String(), Last: s.last.String(),
				})
			}
		}
	}
	slices.SortFunc(out.Uses, func(a, b callstats.Use) int {
		return cmp.Or(cmp.Compare(a.Callee.String(), b.Callee.String()), cmp.Compare(a.Method, b.Method), cmp.Compare(a.Caller.String(), b.Caller.String()))
	})
	return out
}

func party(workload string) callstats.Party {
	namespace, name, _ := strings.Cut(workload, "/")
	return callstats.Party{Namespace: namespace, Workload: name}
}

// PartyOf returns an owner's workload as a History names it.
func PartyOf(o *nodecache.Owner) callstats.Party {
	return callstats.Party{Namespace: o.Workload.Namespace, Workload: format.Workload(o.Workload.String(), o.Name)}
}

// Unused returns the owners' methods that no workload has called within the given number of days. It covers only
// methods discovered by reflection, and leaves Silent empty.
func (h *History) Unused(owners []*nodecache.Owner, days int) callstats.Unused {
	last, since := h.lastCalls()
	out := callstats.Unused{Since: since.String(), Days: days, Methods: []callstats.UnusedMethod{}, Unlisted: []callstats.Party{}, Silent: []callstats.Silent{}}
	begin, seen := dayOf(time.Now())-day(days), map[call]bool{}
	out.Evicted = h.mayHaveLost(begin)
	for _, o := range owners {
		if o.Info == nil {
			continue
		}
		callee := PartyOf(o)
		for p := range o.Info.All() {
			hides := p.State == nodecache.PortNoReflection || p.State == nodecache.PortDenied
			if hides && len(o.Pods) > 0 && !slices.Contains(out.Unlisted, callee) {
				out.Unlisted = append(out.Unlisted, callee)
			}
			for _, s := range p.Services {
				if nodecache.IsInfrastructure(s.Name) {
					continue
				}
				for _, m := range s.Methods {
					c := call{callee.String(), s.Name + "/" + m}
					if !seen[c] && last[c] < begin {
						out.Methods = append(out.Methods, callstats.UnusedMethod{Callee: callee, Method: c.method, Last: last[c].String()})
					}
					if !seen[c] {
						out.Listed++
					}
					seen[c] = true
				}
			}
		}
	}
	slices.SortFunc(out.Unlisted, func(a, b callstats.Party) int { return cmp.Compare(a.String(), b.String()) })
	slices.SortFunc(out.Methods, func(a, b callstats.UnusedMethod) int {
		return cmp.Or(cmp.Compare(a.Callee.String(), b.Callee.String()), cmp.Compare(a.Method, b.Method))
	})
	return out
}

// mayHaveLost reports whether lastCalls may lack a call that was made on or after a day.
func (h *History) mayHaveLost(since day) bool {
	h.lock()
	defer h.mu.Unlock()
	// A stored history can lack its evicted calls, so they must reach back to the start of the period.
	isCovered := slices.ContainsFunc(h.evicted.list(), func(u use) bool { return u.first <= max(since, h.since) })
	return h.evicted.mayHaveEvicted(since) || !isCovered && h.uses.mayHaveEvicted(since)
}

// lastCalls returns the day of each method's last call, and the first day that the history covers.
func (h *History) lastCalls() (map[call]day, day) {
	h.lock()
	defer h.mu.Unlock()
	last := map[call]day{}
	for _, u := range slices.Concat(h.uses.list(), h.evicted.list()) {
		last[u.call] = max(last[u.call], u.last)
	}
	return last, h.since
}

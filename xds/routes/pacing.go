package routes

import (
	"slices"

	"github.com/fingerpost/fingerpost/nodecache"
)

// TablePacer limits how often the changes of one namespace make the index build route tables, and sidecars load
// them. Endpoint updates wait for both. For first calls, see [Options.PaceLoad].
//
// The namespace in its methods' arguments may have a suffix that selects another of its accounts.
type TablePacer interface {
	// MustWait reports whether the namespace's changes to route tables must be postponed. They apply in the first later
	// call of [Index.Reload] for which they need not.
	MustWait(namespace string) bool
	// Rebuilt records that a change of the namespace has caused tables with the given [nodecache.Route.Cost] to be built.
	Rebuilt(namespace string, cost int)
}

// postpone reports whether a namespace must wait. If so, it remembers to reload the Service.
func (x *Index) postpone(namespace string, service nodecache.Name) bool {
	if x.options.TablePacer == nil || !x.options.TablePacer.MustWait(namespace) {
		return false
	}
	if x.postponed[namespace] == nil {
		x.postponed[namespace] = map[nodecache.Name]struct{}{}
	}
	x.postponed[namespace][service] = struct{}{}
	return true
}

// takeDue returns the postponed Services that need not wait any longer.
func (x *Index) takeDue() (due []nodecache.Name) {
	for namespace, services := range x.postponed {
		if !x.options.TablePacer.MustWait(namespace) {
			for name := range services {
				due = append(due, name)
			}
			delete(x.postponed, namespace)
		}
	}
	return due
}

// chargeRebuild tells the pacer which namespaces have caused tables of the given cost to be built.
func (x *Index) chargeRebuild(causes map[string]bool, cost int) {
	if x.options.TablePacer == nil {
		return
	}
	for namespace := range causes {
		x.options.TablePacer.Rebuilt(namespace, cost)
	}
}

// ownDiscount divides the cost of a rebuild that affects no other namespace's sidecars.
const ownDiscount = 8

// spendOwnRebuild reports whether a namespace's tables may be rebuilt for the sake of its own clients, and if so charges
// it. The account is not the one for its changes, so that neither delays the other.
func (x *Index) spendOwnRebuild(namespace string) bool {
	pacer, account := x.options.TablePacer, namespace+"/clients"
	if pacer == nil {
		return true
	}
	if pacer.MustWait(account) {
		return false
	}
	cost := x.contents(namespace).cost + x.headlessCost(namespace)
	if !x.needsAllRules(namespace) {
		cost /= ownDiscount
	}
	pacer.Rebuilt(account, cost)
	return true
}

// changedNamespaces returns the namespaces of the routes that only one of two lists has.
func changedNamespaces(a, b []*nodecache.Route) (namespaces []string) {
	if slices.Equal(a, b) {
		return nil
	}
	count := map[*nodecache.Route]int{}
	for _, r := range slices.Concat(a, b) {
		count[r]++
	}
	for r, n := range count {
		if n == 1 && !slices.Contains(namespaces, r.Namespace) {
			namespaces = append(namespaces, r.Namespace)
		}
	}
	return namespaces
}

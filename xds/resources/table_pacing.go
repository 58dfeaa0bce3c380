package resources

import (
	"slices"

	"github.com/fingerpost/fingerpost/nodecache"
)

// TablePacer limits how often the changes of one namespace make the compiler build route tables, and sidecars load
// them. Endpoint updates wait for both. For first calls, see [Options.PaceLoad].
//
// Its methods are called with the compiler's lock held.
// The namespace in their arguments may have a suffix that selects another of its accounts.
type TablePacer interface {
	// MustWait reports whether the namespace's changes to route tables must be postponed. They apply in the first later
	// call of [Compiler.ApplyServices] for which they need not.
	MustWait(namespace string) bool
	// Rebuilt records that a change of the namespace has caused tables with the given [nodecache.Route.Cost] to be built.
	Rebuilt(namespace string, cost int)
}

// postpone reports whether a namespace must wait. If so, it remembers to reload the Service. c.mu must be held.
func (c *Compiler) postpone(namespace string, service nodecache.Name) bool {
	if c.options.TablePacer == nil || !c.options.TablePacer.MustWait(namespace) {
		return false
	}
	if c.postponed[namespace] == nil {
		c.postponed[namespace] = map[nodecache.Name]struct{}{}
	}
	c.postponed[namespace][service] = struct{}{}
	return true
}

// takeDue returns the postponed Services that need not wait any longer. c.mu must be held.
func (c *Compiler) takeDue() (due []nodecache.Name) {
	for namespace, services := range c.postponed {
		if !c.options.TablePacer.MustWait(namespace) {
			for name := range services {
				due = append(due, name)
			}
			delete(c.postponed, namespace)
		}
	}
	return due
}

// chargeRebuild tells the pacer which namespaces have caused tables of the given cost to be built. c.mu must be held.
func (c *Compiler) chargeRebuild(causes map[string]bool, cost int) {
	if c.options.TablePacer == nil {
		return
	}
	for namespace := range causes {
		c.options.TablePacer.Rebuilt(namespace, cost)
	}
}

// ownDiscount divides the cost of a rebuild that affects no other namespace's sidecars.
const ownDiscount = 8

// spendOwnRebuild reports whether a namespace's tables may be rebuilt for the sake of its own clients, and if so charges
// it. The account is not the one for its changes, so that neither delays the other. c.mu must be held.
func (c *Compiler) spendOwnRebuild(namespace string) bool {
	pacer, account := c.options.TablePacer, namespace+"/clients"
	if pacer == nil {
		return true
	}
	if pacer.MustWait(account) {
		return false
	}
	cost := c.tables[namespace].cost + c.headlessCost(namespace)
	if !c.needsAllRules(namespace) {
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

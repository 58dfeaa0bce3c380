package resources

import (
	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/budget/fairshare"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Limits returns the state of the limits that the compiler enforces.
func (c *Compiler) Limits() (r budget.Report) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	refuse := func(l *budget.Limit, namespace string, service nodecache.Name) {
		name := service.Name
		if service.Namespace != namespace {
			name += "." + service.Namespace
		}
		r.Refusals = append(r.Refusals,
			budget.Refusal{Limit: l, Size: c.scale.Of(l), Namespace: namespace, Kind: "Service", Name: name})
	}
	r.Add(c.routes.Limits())

	r.AddUsage(budget.RouteEndpoints, c.scale.Of(budget.RouteEndpoints), c.backendBytes)
	for name, backends := range c.backends {
		for _, b := range backends {
			if b.isReduced {
				refuse(budget.RouteEndpoints, b.use.Namespace, name)
			}
		}
	}

	preloaded := fairshare.Usage{}
	for _, set := range c.authorityClusters {
		preloaded.Add(set.namespace, set.total)
		for name := range set.refused {
			refuse(budget.Preloaded, set.namespace, name)
		}
	}
	r.AddUsage(budget.Preloaded, c.scale.Of(budget.Preloaded), preloaded)

	r.AddUsage(budget.Requested, c.scale.Of(budget.Requested), c.requestedUsage.bytes)
	return r
}

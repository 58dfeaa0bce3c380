package resources

import (
	"slices"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/envoy"
	"github.com/fingerpost/fingerpost/xds/model"
	"github.com/fingerpost/fingerpost/xds/routes"
)

// redirectTableScope returns the scope of a namespace's route table for redirected calls.
func redirectTableScope(namespace string) xds.Scope { return xds.TableScope(namespace, "redirected") }

// headlessTableScope returns the scope of the table that hides the one in [redirectTableScope] for [Client.CallsHeadless].
func headlessTableScope(namespace string) xds.Scope {
	return xds.TableScope(namespace, "redirected/headless")
}

func recentTableScope(namespace string) xds.Scope { return xds.TableScope(namespace, envoy.Recent) }

// updateClients applies a change in the modes of a namespace's clients to its route tables. c.mu must be held.
func (c *Compiler) updateClients(namespace string) {
	var clients routes.Clients
	for mode := range c.modes[namespace] {
		if mode.OnDemand() {
			clients.OnDemand = true
		} else if mode == AllClusters {
			clients.AllClusters = true
		}
	}
	c.routes.SetClients(namespace, clients)
	if !clients.OnDemand {
		c.remove(xds.Route, envoy.Recent, recentTableScope(namespace))
	}
	if clients == (routes.Clients{}) {
		c.removeRedirectTables(namespace)
	}
}

// publishTables publishes the rebuilt tables of a namespace, and the clusters that change with them. c.mu must be held.
func (c *Compiler) publishTables(t *routes.Tables) {
	for mode := range c.modes[t.Namespace] {
		if t.Egress != nil && mode != NoTables {
			c.publishTable(mode.scope(t.Namespace), t.Egress, func(table model.Table) *routev3.RouteConfiguration {
				return envoy.EgressTable(table, mode.String())
			})
		}
	}
	redirectTable := func(table model.Table) *routev3.RouteConfiguration {
		return envoy.RedirectTable(c.redirectSeries, table)
	}
	if t.Redirect != nil {
		c.publishTable(redirectTableScope(t.Namespace), t.Redirect, redirectTable)
	}
	if t.WithMembers != nil {
		c.publishTable(headlessTableScope(t.Namespace), t.WithMembers, redirectTable)
	} else if t.Redirect != nil {
		c.remove(xds.Route, envoy.RedirectTableName(c.redirectSeries), headlessTableScope(t.Namespace))
	}
	if t.Recent != nil {
		c.publishTable(recentTableScope(t.Namespace), t.Recent, envoy.RecentTable)
	}
	c.replaceBackends(t)
	c.updateEntries(t.Namespace)
}

// publishTable renders and publishes a route table, with its mTLS variants. c.mu must be held.
func (c *Compiler) publishTable(scope xds.Scope, t *model.Table, render func(model.Table) *routev3.RouteConfiguration) {
	table := envoy.WithRetryRoutes(render(*t))
	id := xds.ID{Type: xds.Route, Name: table.GetName(), Scope: scope}
	old := c.published[id]
	c.publishTableVariant(scope, table)
	for _, v := range c.variants[scope] {
		isCurrent := c.published[id] == old && c.published[xds.ID{Type: id.Type, Name: id.Name, Scope: v.scope}] != nil
		if v.isTLS() && !isCurrent {
			secured := envoy.WithRetryRoutes(render(t.ForTLS()))
			envoy.AddTLSRetries(secured)
			envoy.AlignStatusMessage(secured)
			c.publishTableVariant(v.scope, secured)
		}
	}
}

// publishTableVariant publishes one variant of a route table. c.mu must be held.
func (c *Compiler) publishTableVariant(scope xds.Scope, table *routev3.RouteConfiguration) {
	r := c.newResource(xds.ID{Type: xds.Route, Name: table.GetName(), Scope: scope}, envoy.Table{RouteConfiguration: table})
	if r == nil {
		return
	}
	if r.Name == envoy.Recent {
		r.Delivery = xds.AfterRoutes // it drops rules only after the main tables have them
	}
	c.publishResource(r)
}

// followRoutes compiles the backends that a change of the routes affects, and marks the requested clusters. c.mu must be
// held.
func (c *Compiler) followRoutes(r *endpoints.Resolver, changes routes.Changes) {
	for _, name := range changes.Backends {
		c.compileBackends(r, name, true)
	}
	c.recompileBackends(&invalidation{services: changes.Backends})
	if len(changes.Callers) == 0 {
		return
	}
	for _, q := range c.requested {
		if slices.Contains(changes.Callers, q.namespace) {
			c.dependents.mark(&q.dependent)
		}
	}
}

// ResumeLoads rebuilds the tables that [Options.PaceLoad] has skipped, as far as it allows now.
func (c *Compiler) ResumeLoads() xds.Update {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.takeUpdate()
}

// MergeRules makes the main tables of all namespaces take over their recent rules now.
func (c *Compiler) MergeRules() xds.Update {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.routes.MergeRules()
	return c.takeUpdate()
}

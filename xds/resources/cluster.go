package resources

import (
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/envoy"
)

// planner returns the planner for the clients in a namespace. c.mu must be held for reading or writing.
func (c *Compiler) planner(namespace string) endpoints.Planner {
	pl := c.unsteeredPlanner()
	if s := c.steering[namespace]; s != nil {
		pl.Steering = s.union
	}
	return pl
}

// unsteeredPlanner returns the planner for clients without adjustments. c.mu must be held for reading or writing.
func (c *Compiler) unsteeredPlanner() endpoints.Planner {
	return endpoints.Planner{Locality: &c.locality, UncertifiedSince: c.uncertifiedSince}
}

// plan returns a plan that is about to be rendered. c.mu must be held.
func (c *Compiler) plan(pl endpoints.Planner, cluster *endpoints.Cluster, client endpoints.Client) endpoints.Plan {
	plan := pl.Plan(cluster, client)
	c.usesLocality = c.usesLocality || plan.Host == "" && endpoints.DependsOnLocation(cluster.Endpoints)
	return plan
}

// publishCluster publishes a cluster with its endpoints and variants, in a scope of the namespace. client is the kind
// of client that receives the original. c.mu must be held.
func (c *Compiler) publishCluster(namespace string, scope xds.Scope, cluster *endpoints.Cluster, client endpoints.Client) {
	if c.postponeRequested(scope) {
		return
	}
	plan := c.plan(c.planner(namespace), cluster, client)
	c.publishSettings(scope, &plan, client)
	c.publishEndpoints(scope, &plan)
	if !client.Proxyless {
		c.steering[namespace].recordBias(plan.Ref.Name, scope, plan.Bias)
	}
	c.publishVariants(namespace, scope, cluster)
}

// publishVariants publishes the variants of a cluster and its endpoints. It must follow each publication of the original.
// c.mu must be held.
func (c *Compiler) publishVariants(namespace string, scope xds.Scope, cluster *endpoints.Cluster) {
	id := xds.ID{Type: xds.Cluster, Name: cluster.Ref.Name, Scope: scope}
	if c.published[id] != nil && endpoints.DependsOnLocation(cluster.Endpoints) {
		c.located[id] = struct{}{}
	} else {
		delete(c.located, id)
	}
	pl := c.planner(namespace)
	for _, v := range c.variants[scope] {
		isOwn := cluster.HasOwnEndpoints(v.client) ||
			v.client.Proxyless && (c.hasProxyless[namespace] || pl.Steering.Affects(cluster))
		planned := v.client
		planned.Proxyless = planned.Proxyless && isOwn // a group per pod takes time, and the settings are the same
		plan := c.plan(pl, cluster, planned)
		c.publishSettings(v.scope, &plan, v.client)
		if isOwn {
			c.publishEndpoints(v.scope, &plan)
		} else {
			c.remove(xds.Endpoint, plan.Ref.Name, v.scope)
		}
	}
}

// publishSettings renders and publishes a plan's Cluster resource, if it is new or its settings have changed. c.mu must
// be held.
func (c *Compiler) publishSettings(scope xds.Scope, plan *endpoints.Plan, client endpoints.Client) {
	id := xds.ID{Type: xds.Cluster, Name: plan.Ref.Name, Scope: scope}
	plan.KeepStreamLimit(c.settings[id])
	if c.published[id] != nil && c.settings[id].Equal(plan.Settings) {
		return
	}
	if r := c.newResource(id, envoy.Cluster(plan, client)); r != nil {
		c.publishResource(r)
		c.recordSettings(id, plan.Settings)
	}
}

// recordSettings records the settings of a published Cluster resource. c.mu must be held.
func (c *Compiler) recordSettings(id xds.ID, settings endpoints.Settings) {
	if settings == (endpoints.Settings{}) {
		delete(c.settings, id)
	} else {
		c.settings[id] = settings
	}
}

// publishEndpoints renders and publishes a plan's endpoints. c.mu must be held.
func (c *Compiler) publishEndpoints(scope xds.Scope, plan *endpoints.Plan) {
	if plan.Host != "" {
		c.remove(xds.Endpoint, plan.Ref.Name, scope) // clients keep the old endpoints until the new cluster is ready
		return
	}
	c.publish(xds.Endpoint, plan.Ref.Name, scope, envoy.Assignment(plan))
}

// policyOf returns the traffic policy of a published cluster, or nil. c.mu must be held for reading or writing.
func (c *Compiler) policyOf(name string, scope xds.Scope) *nodecache.Policy {
	return c.settings[xds.ID{Type: xds.Cluster, Name: name, Scope: scope}].Policy
}

// removeCluster removes a cluster with its endpoints, if it is published. c.mu must be held.
func (c *Compiler) removeCluster(name string, scope xds.Scope) {
	c.remove(xds.Cluster, name, scope)
	c.remove(xds.Endpoint, name, scope)
	for _, s := range c.steering {
		s.recordBias(name, scope, DefaultBias)
	}
}

// hasCluster reports whether a cluster is published. c.mu must be held for reading or writing.
func (c *Compiler) hasCluster(name string, scope xds.Scope) bool {
	return c.published[xds.ID{Type: xds.Cluster, Name: name, Scope: scope}] != nil
}

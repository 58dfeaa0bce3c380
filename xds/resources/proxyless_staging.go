package resources

import (
	"slices"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/envoy"
)

// stagedRoutes publishes a listener's routes in two steps if they name a new cluster: first the current routes with
// [envoy.StandbyRoutes] for the cluster, and the new routes once clients have had time to load it.
type stagedRoutes struct {
	later   func(step func() xds.Update) // nil if routes are published in one step
	current []*routev3.Route             // routes whose clusters the clients have; nil if they reach no Service
	next    []*routev3.Route             // nil if no routes are waiting
	isDue   bool                         // a second step is scheduled
}

// StageProxylessRoutes makes the clients of the given listeners load a new cluster before a route sends calls to it.
// Otherwise grpc-go can fail calls with "unknown cluster selected". It applies to listeners that
// [Compiler.AddProxylessNames] has added, until they are removed.
//
// later must not block. It must call step after a delay in which clients can load a cluster, and publish the update.
func (c *Compiler) StageProxylessRoutes(namespace string, listeners []string, later func(step func() xds.Update)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, name := range listeners {
		if p := c.proxyless[proxylessID{namespace, xds.Listener, name}]; p != nil {
			p.routes.later = later
		}
	}
}

// publishRoutes publishes or stages the routes of a listener for a Service. c.mu must be held.
func (c *Compiler) publishRoutes(p *proxylessName, routes []*routev3.Route) {
	s := &p.routes
	loaded := envoy.APIClusters(s.current...)
	added := slices.DeleteFunc(envoy.APIClusters(routes...), func(name string) bool { return slices.Contains(loaded, name) })
	if s.later == nil || len(loaded) == 0 || len(added) == 0 {
		s.current, s.next = routes, nil
		c.publishListener(p, routes...)
		return
	}
	standby := envoy.StandbyRoutes(added)
	s.next = routes
	c.publishListener(p, slices.Concat(s.current, standby)...)
	if s.isDue {
		return
	}
	s.isDue = true
	s.later(func() xds.Update {
		c.mu.Lock()
		defer c.mu.Unlock()
		if s.isDue = false; s.next != nil && p.clients > 0 {
			s.current = slices.Concat(s.current, standby)
			c.publishRoutes(p, s.next) // stages any cluster that was added in the meantime
		}
		return c.takeUpdate()
	})
}

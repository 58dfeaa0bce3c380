package resources

import (
	"cmp"
	"slices"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/envoy"
)

// serviceID identifies a gRPC service in a namespace.
type serviceID struct{ namespace, name string }

func (a serviceID) compare(b serviceID) int {
	return cmp.Or(cmp.Compare(a.namespace, b.namespace), cmp.Compare(a.name, b.name))
}

// service is a gRPC service that an owner serves, or served while it had pods.
type service struct {
	owners   map[nodecache.OwnerKey]*nodecache.Owner // owners in the service's own namespace
	provider nodecache.Workload
	policy   *nodecache.Policy // the provider's traffic policy
}

// affectedNames holds the services and namespaces affected by an owner change.
type affectedNames struct {
	services   map[serviceID]struct{}
	namespaces map[string]struct{}
}

func (a affectedNames) add(namespace string, services []string) {
	a.namespaces[namespace] = struct{}{}
	for _, name := range services {
		a.services[serviceID{namespace, name}] = struct{}{}
	}
}

// replaceOwner replaces an owner's view, or removes the owner if view is nil, and records the affected names. c.mu must
// be held.
func (c *Compiler) replaceOwner(key nodecache.OwnerKey, view *nodecache.Owner, affected affectedNames) {
	old := c.owners[key]
	c.recordPods(old, view)
	delete(c.refusedOwners, key)
	if view != nil && view.Refused != "" {
		put(&c.refusedOwners, key, view)
	}
	if old != nil {
		services, namespace := servicesWithCluster(old), old.Workload.Namespace
		c.removeExports(old, services, affected)
		affected.add(namespace, services)
		c.namespaces[namespace].removeOwner(old, c.options.Node)
		for _, name := range services {
			delete(c.service(serviceID{namespace, name}).owners, key)
		}
		delete(c.owners, key)
	}
	if view != nil {
		services, namespace := servicesWithCluster(view), view.Workload.Namespace
		c.owners[key] = view
		affected.add(namespace, services)
		c.ensureNamespace(namespace).addOwner(view, c.options.Node)
		for _, name := range services {
			c.ensureService(serviceID{namespace, name}).owners[key] = view
		}
		c.addExports(view, services, affected)
	}
}

func servicesWithCluster(o *nodecache.Owner) []string {
	if o.Refused != "" {
		return nil
	}
	return slices.DeleteFunc(o.CallableServices(), func(name string) bool { return !endpoints.HasCluster(name) })
}

// service returns a service, or nil. c.mu must be held for reading or writing.
func (c *Compiler) service(id serviceID) *service {
	if ns := c.namespaces[id.namespace]; ns != nil {
		return ns.services[id.name]
	}
	return nil
}

// ensureService returns a service, creating it if necessary. c.mu must be held.
func (c *Compiler) ensureService(id serviceID) *service {
	ns := c.ensureNamespace(id.namespace)
	s := ns.services[id.name]
	if s == nil {
		s = &service{owners: map[nodecache.OwnerKey]*nodecache.Owner{}}
		ns.services[id.name] = s
	}
	return s
}

// compileService recompiles a service and publishes any changes. c.mu must be held.
func (c *Compiler) compileService(id serviceID) {
	owners := c.ownersOf(id)
	if len(owners) == 0 {
		c.removeService(id)
		return
	}
	s := c.ensureService(id)
	provider, _, _ := endpoints.FindProvider(id.name, owners)
	c.recordProvider(id, s, provider[0].Workload)
	cluster := c.providerCluster(id, provider)
	c.publishServiceListeners(id, &cluster, !cluster.Policy.Equal(s.policy))
	s.policy = cluster.Policy
	c.publishCluster(id.namespace, xds.NamespaceScope(id.namespace), &cluster, plainSidecar)
	c.trackServed(requestID{id.namespace, cluster.Ref.Name})
	if request := (requestID{id.namespace, cluster.Ref.Name}); len(cluster.Endpoints) > 0 {
		c.setReady(request)
	} else {
		// Without a ClusterIP fallback, retries cannot bridge the gap, so skip the grace period.
		c.setUnready(request, envoy.Unready{}, s.policy, true)
	}
}

func (c *Compiler) providerCluster(id serviceID, provider []*nodecache.Owner) endpoints.Cluster {
	return endpoints.ProviderCluster(clustername.ForService(id.namespace, id.name), provider, c.options.Here)
}

// publishServiceListeners publishes the API listener for clients that dial a gRPC service by name. Its variant for
// proxyless clients also has the traffic policy. c.mu must be held.
func (c *Compiler) publishServiceListeners(id serviceID, cluster *endpoints.Cluster, policyChanged bool) {
	if envoy.IsListenerName(id.name) {
		return
	}
	isMissing := func(scope xds.Scope) bool {
		return c.published[xds.ID{Type: xds.Listener, Name: id.name, Scope: scope}] == nil
	}
	newRoutes := func() []*routev3.Route { return []*routev3.Route{envoy.APIRoute("/"+id.name+"/", cluster.Ref.Name)} }
	scope := xds.APIScope(id.namespace)
	if isMissing(scope) {
		c.publish(xds.Listener, id.name, scope, envoy.APIListener(id.name, newRoutes()))
		c.refreshProxylessName(id)
	}
	for _, v := range c.variants[scope] {
		if policyChanged || isMissing(v.scope) {
			routes := newRoutes()
			envoy.SetAPIPolicies(routes[0], func(string) *nodecache.Policy { return cluster.Policy })
			c.publish(xds.Listener, id.name, v.scope, envoy.APIListener(id.name, routes))
		}
	}
}

// removeService removes a service, if it exists. c.mu must be held.
func (c *Compiler) removeService(id serviceID) {
	s := c.service(id)
	if s == nil {
		return
	}
	if c.options.Witness != nil {
		c.options.Witness.ServiceRemoved(id.namespace, id.name, s.provider)
	}
	delete(c.namespaces[id.namespace].services, id.name)
	c.remove(xds.Listener, id.name, xds.APIScope(id.namespace))
	request := requestID{id.namespace, clustername.ForService(id.namespace, id.name).Name}
	c.setReady(request)
	c.removeCluster(request.name, xds.NamespaceScope(id.namespace))
	c.trackServed(request)
	c.refreshProxylessName(id)
}

// DecisionLog records the compiler's decisions. Its methods are called with the compiler's lock held, and must not
// block or call the compiler.
type DecisionLog interface {
	// ServiceAdded and ServiceRemoved record that the service's cluster was added or removed for callers in the
	// namespace.
	ServiceAdded(namespace, service string, provider nodecache.Workload)
	ServiceRemoved(namespace, service string, provider nodecache.Workload)
	ProviderChanged(namespace, service string, from, to nodecache.Workload)
	// PodsMoved records how many of an owner's pods started and stopped receiving calls. last is one of those pods.
	PodsMoved(o *nodecache.Owner, joined, left int, last *nodecache.Pod)
}

// recordProvider records the provider of a service. c.mu must be held.
func (c *Compiler) recordProvider(id serviceID, s *service, provider nodecache.Workload) {
	old := s.provider
	s.provider = provider
	switch {
	case c.options.Witness == nil || old == provider:
	case old == nodecache.Workload{}:
		c.options.Witness.ServiceAdded(id.namespace, id.name, provider)
	default:
		c.options.Witness.ProviderChanged(id.namespace, id.name, old, provider)
	}
}

// recordPods records changes to an owner's pods. Either view may be nil. It does not allocate. c.mu must be held.
func (c *Compiler) recordPods(oldView, newView *nodecache.Owner) {
	if c.options.Witness == nil {
		return
	}
	joined, lastJoined := countOnlyIn(newView, oldView)
	left, lastLeft := countOnlyIn(oldView, newView)
	if joined+left > 0 {
		c.options.Witness.PodsMoved(cmp.Or(newView, oldView), joined, left, cmp.Or(lastJoined, lastLeft))
	}
}

// countOnlyIn counts the pods that receive calls in view but not in other, and returns one of them.
func countOnlyIn(view, other *nodecache.Owner) (n int, last *nodecache.Pod) {
	if view == nil {
		return 0, nil
	}
	for _, pod := range view.Pods {
		if !getsCalls(pod) {
			continue
		}
		if other != nil {
			i, found := slices.BinarySearchFunc(other.Pods, pod.Pod, func(p nodecache.PodView, q *nodecache.Pod) int { return p.Compare(q) })
			if found && getsCalls(other.Pods[i]) {
				continue
			}
		}
		n, last = n+1, pod.Pod
	}
	return n, last
}

// getsCalls reports whether a pod receives new calls for the services that it serves.
func getsCalls(pod nodecache.PodView) bool {
	_, state, _ := pod.ResolveEndpoint()
	return state == nodecache.Serving && !pod.Shadowed
}

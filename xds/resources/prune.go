package resources

import (
	"maps"
	"slices"

	"github.com/fingerpost/fingerpost/xds"
)

// PruneNamespace removes what [Compiler.AddNamespace], [Compiler.AuthorityClusters] and [Compiler.AddTLS] have added for
// clients that are gone. modes and callers are those of the namespace's remaining clients.
func (c *Compiler) PruneNamespace(namespace string, modes []ClusterMode, callers []TLSCaller) xds.Update {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.modes[namespace] == nil {
		return xds.Update{}
	}
	for mode := range c.modes[namespace] {
		if slices.Contains(modes, mode) {
			continue
		}
		delete(c.modes[namespace], mode)
		c.remove(xds.Route, RouteName, mode.scope(namespace))
	}
	if !slices.Contains(modes, AllClusters) {
		c.removeAuthoritySet(xds.AuthorityScope(namespace))
	}
	c.updateClients(namespace) // the remaining clients may need fewer rules
	if len(c.modes[namespace]) == 0 {
		c.removeNamespace(namespace)
	}
	mayBeProxyless := slices.ContainsFunc(modes, func(m ClusterMode) bool { return !m.OnDemand() })
	if !mayBeProxyless {
		delete(c.hasProxyless, namespace)
	}
	c.removeVariants(func(v variant) bool {
		isUsed := v.client.Proxyless && mayBeProxyless || v.isTLS() && slices.Contains(callers, v.client.TLS)
		return v.namespace == namespace && !isUsed
	})
	return c.takeUpdate()
}

// removeNamespace removes the imports of a namespace without clients. c.mu must be held.
func (c *Compiler) removeNamespace(namespace string) {
	delete(c.modes, namespace)
	services := c.namespaces[namespace].services
	for _, name := range slices.Sorted(maps.Keys(services)) {
		if len(services[name].owners) == 0 {
			c.removeService(serviceID{namespace, name})
		}
	}
	c.updateCompleteness(namespace)
}

// removeVariants removes the matching variants with their resources. c.mu must be held.
func (c *Compiler) removeVariants(matches func(variant) bool) {
	removed := map[xds.Scope]bool{}
	for scope, variants := range c.variants {
		for _, v := range variants {
			if matches(v) {
				removed[v.scope] = true
			}
		}
		if c.variants[scope] = slices.DeleteFunc(variants, matches); len(c.variants[scope]) == 0 {
			delete(c.variants, scope)
		}
	}
	if len(removed) == 0 {
		return
	}
	for id := range c.published {
		if removed[id.Scope] {
			c.remove(id.Type, id.Name, id.Scope)
		}
	}
}

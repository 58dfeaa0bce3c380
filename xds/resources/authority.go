package resources

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// A client that preloads all clusters cannot request a cluster for an authority, and the set of possible authorities is
// unbounded. Instead it receives the following clusters, under the canonical authority, for each Service port in its
// own namespace and in its pod's declared dependencies:
//
//	at/AUTHORITY/pkg.Service  for each gRPC service that an endpoint is known to serve
//	at/AUTHORITY              for all other gRPC services, if some endpoint's services are unknown
//	at/AUTHORITY/             for requests that are not gRPC, or name no gRPC service
//
// routes-v2.lua converts a call's authority to the canonical form.

// AuthorityClusters returns the clusters of a namespace's Services, for clients that preload all clusters. As with
// [Compiler.AddNamespace], the first call returns all of them, and [Compiler.ApplyServices] returns later changes.
func (c *Compiler) AuthorityClusters(dir Services, namespace string) xds.Update {
	c.mu.Lock()
	defer c.mu.Unlock()
	scope := xds.AuthorityScope(namespace)
	if c.authorityClusters[scope] == nil {
		c.addAuthoritySet(dir, &authoritySet{scope: scope, namespace: namespace}, dir.ServiceNames())
	}
	return c.takeUpdate()
}

// authoritySet is a scope with clusters for clients that preload all clusters.
type authoritySet struct {
	scope     xds.Scope
	namespace string // of the clients
	// ports holds the ports of a [dependencySet]. If it is nil, the set has all ports of the namespace's Services.
	ports    map[nodecache.Name]map[uint16]bool
	clusters map[nodecache.Name]map[string]struct{} // the published names, by Service
	bytes    map[nodecache.Name]int                 // the estimated size of those clusters
	total    int                                    // the sum of bytes
	refused  map[nodecache.Name]struct{}            // the Services with ports that do not fit
}

// addAuthoritySet registers a new set, and publishes its clusters for the given Services. c.mu must be held.
func (c *Compiler) addAuthoritySet(dir Services, set *authoritySet, services []nodecache.Name) {
	set.clusters, set.bytes = map[nodecache.Name]map[string]struct{}{}, map[nodecache.Name]int{}
	c.authorityClusters[set.scope] = set
	r := c.resolver(dir)
	for _, name := range services {
		c.compileAuthorityClusters(r, set, name)
	}
}

// removeAuthoritySet removes a set with its clusters, if it exists. c.mu must be held.
func (c *Compiler) removeAuthoritySet(scope xds.Scope) {
	for _, clusters := range cmp.Or(c.authorityClusters[scope], &authoritySet{}).clusters {
		for cluster := range clusters {
			c.removeCluster(cluster, scope)
		}
	}
	delete(c.authorityClusters, scope)
}

// compileAuthorityClusters publishes the clusters of a Service, if it belongs to the set. c.mu must be held.
func (c *Compiler) compileAuthorityClusters(r *endpoints.Resolver, set *authoritySet, name nodecache.Name) {
	scope, ports := set.scope, set.ports[name]
	if isOwn := set.ports == nil && name.Namespace == set.namespace; !isOwn && ports == nil {
		return
	}
	old, clusters := set.clusters[name], map[string]struct{}{}
	var servicePorts []nodecache.ServicePort
	if v := r.Service(name); v != nil && v.External == "" && clustername.IsDNSLabel(name.Name) {
		servicePorts = v.Ports
	}
	set.total -= set.bytes[name]
	delete(set.bytes, name)
	delete(set.refused, name)
	for _, port := range servicePorts {
		if ports != nil && !ports[port.Port] {
			continue
		}
		t := r.ResolvePort(name, port.Port)
		refs := preloadedClusters(endpoints.CanonicalAuthority(name, port.Port), port, t.Candidates, old)
		if !c.chargePreloaded(set, name, len(refs)*(budget.ClusterBytes+budget.EndpointBytes*len(t.Candidates))) {
			break
		}
		for _, ref := range refs {
			cluster := r.TargetCluster(ref, &t, c.policyOf(ref.Name, scope))
			c.publishCluster(set.namespace, scope, &cluster, plainSidecar)
			clusters[ref.Name] = struct{}{}
		}
	}
	for _, cluster := range slices.Sorted(maps.Keys(old)) {
		if _, ok := clusters[cluster]; !ok {
			c.removeCluster(cluster, scope)
		}
	}
	if len(clusters) == 0 {
		delete(set.clusters, name)
	} else {
		set.clusters[name] = clusters
	}
}

// chargePreloaded reports whether the set's namespace has room for more clusters of a Service. c.mu must be held.
func (c *Compiler) chargePreloaded(set *authoritySet, service nodecache.Name, bytes int) bool {
	needed := bytes
	for _, other := range c.authorityClusters {
		if other.namespace == set.namespace {
			needed += other.total
		}
	}
	if needed > c.scale.Of(budget.Preloaded) {
		put(&set.refused, service, struct{}{})
		return false
	}
	set.bytes[service] += bytes
	set.total += bytes
	return true
}

// preloadedClusters returns the clusters of a Service port, sorted. An old cluster is kept until all endpoints are known
// not to serve its gRPC service.
func preloadedClusters(authority string, port nodecache.ServicePort, cs endpoints.Candidates, old map[string]struct{}) []clustername.Ref {
	refs := []clustername.Ref{clustername.ForAuthority(authority, "")}
	for _, service := range cs.Services() {
		refs = append(refs, clustername.ForAuthority(authority, service))
	}
	if cs.MayServeOthers(port) {
		refs = append(refs, clustername.ForUndiscovered(authority))
	}
	for name := range old {
		if ref := clustername.Parse(name); ref.Authority == authority && !cs.NoneServes(endpoints.CalledService(ref)) {
			refs = append(refs, ref)
		}
	}
	slices.SortFunc(refs, func(a, b clustername.Ref) int { return strings.Compare(a.Name, b.Name) })
	return slices.Compact(refs)
}

// DependencyClusters returns the clusters that an on-demand client in the namespace uses to call a declared dependency.
// If the dependency names no gRPC service, there is one cluster per service known at its authority. reason explains why
// the clusters have no destination yet, or why there are none.
func (c *Compiler) DependencyClusters(dir Services, namespace string, d nodecache.Dependency) (clusters []string, reason string) {
	if d.Authority == "" {
		name := clustername.ForService(namespace, d.Service).Name
		if len(c.ServedClusters(namespace, []string{name})) == 0 {
			reason = "no workload is known to serve it"
		}
		return []string{name}, reason
	}
	host, port := endpoints.SplitAuthority(d.Authority)
	t := c.resolver(dir).Resolve(namespace, d.Authority, d.Service)
	if d.Service != "" {
		if reason = t.Reason; reason == "" && t.Candidates.NoneServes(d.Service) {
			reason = "no pod at this address serves it"
		}
		return []string{clustername.ForAuthority(host+port, d.Service).Name}, reason
	}
	if t.Reason != "" {
		return nil, t.Reason
	}
	for _, service := range t.Candidates.Services() {
		clusters = append(clusters, clustername.ForAuthority(host+port, service).Name)
	}
	if len(clusters) == 0 {
		reason = "the gRPC services at this address could not be discovered; add the gRPC service to the dependency"
	}
	return clusters, reason
}

// IsClusterServed reports whether a cluster that a client in the namespace may request has endpoints.
func (c *Compiler) IsClusterServed(dir Services, namespace, name string) bool {
	ref := clustername.Parse(name)
	if !ref.IsRequestable(namespace) || ref.IsTCP() {
		return false
	}
	authority, service := ref.Authority, ref.GRPC
	if ref.IsShared() {
		authority = c.authorityOf(ref)
	}
	if authority != "" && service == "" {
		return c.resolver(dir).Resolve(namespace, authority, "").Reason == ""
	}
	_, reason := c.DependencyClusters(dir, namespace, nodecache.Dependency{Authority: authority, Service: service})
	return reason == ""
}

// dependencySet is a set of Service ports in other namespaces that pods declare as dependencies. It is only used for
// sidecars that preload all clusters.
type dependencySet struct {
	clients   int
	ports     map[nodecache.Name]map[uint16]bool
	published xds.Completeness
}

// AddDependencies compiles the clusters for the cross-namespace dependencies of a client that preloads all clusters.
// The clusters are reference-counted. It returns their scope, or [xds.Shared] if there are none.
func (c *Compiler) AddDependencies(dir Services, namespace string, ds []nodecache.Dependency) (xds.Scope, xds.Update) {
	ports := c.foreignPorts(namespace, ds)
	if len(ports) == 0 {
		return xds.Shared, xds.Update{}
	}
	scope := dependencyScope(namespace, ports)
	c.mu.Lock()
	defer c.mu.Unlock()
	d := c.dependencies[scope]
	if d == nil {
		d = &dependencySet{ports: ports}
		c.dependencies[scope] = d
		set := &authoritySet{scope: scope, namespace: namespace, ports: ports}
		c.addAuthoritySet(dir, set, slices.Collect(maps.Keys(ports)))
	}
	d.clients++
	c.updateDependencyScopes()
	return scope, c.takeUpdate()
}

// RemoveDependencies releases a scope returned by [Compiler.AddDependencies].
func (c *Compiler) RemoveDependencies(scope xds.Scope) xds.Update {
	c.mu.Lock()
	defer c.mu.Unlock()
	d := c.dependencies[scope]
	if d == nil {
		return xds.Update{}
	}
	if d.clients--; d.clients > 0 {
		return xds.Update{}
	}
	c.removeAuthoritySet(scope)
	c.setCompleteness(&d.published, xds.Complete, scope)
	delete(c.dependencies, scope)
	return c.takeUpdate()
}

// HasDependencyCluster reports whether the given dependencies provide the cluster to a client that preloads all
// clusters.
func (c *Compiler) HasDependencyCluster(namespace string, ds []nodecache.Dependency, cluster string) bool {
	scope := dependencyScope(namespace, c.foreignPorts(namespace, ds))
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.hasCluster(cluster, scope)
}

// foreignPorts returns the Service ports of the dependencies that are in other namespaces.
func (c *Compiler) foreignPorts(namespace string, ds []nodecache.Dependency) map[nodecache.Name]map[uint16]bool {
	ports := map[nodecache.Name]map[uint16]bool{}
	for _, d := range ds {
		host, portText := endpoints.SplitAuthority(d.Authority)
		name, port, ok := endpoints.ParseCanonicalAuthority(endpoints.Canonicalize(c.options.ClusterDomain, namespace, host, portText))
		if d.Authority == "" || !ok || name.Namespace == namespace {
			continue
		}
		if ports[name] == nil {
			ports[name] = map[uint16]bool{}
		}
		ports[name][port] = true
	}
	return ports
}

// dependencyScope returns the scope shared by all clients with the same dependencies.
func dependencyScope(namespace string, ports map[nodecache.Name]map[uint16]bool) xds.Scope {
	var authorities []string
	for name := range ports {
		for port := range ports[name] {
			authorities = append(authorities, endpoints.CanonicalAuthority(name, port))
		}
	}
	slices.Sort(authorities)
	sum := sha256.Sum256([]byte(strings.Join(authorities, ",")))
	return xds.Scope(fmt.Sprintf("declared/%s#%s", namespace, base64.RawURLEncoding.EncodeToString(sum[:12])))
}

// updateDependencyScopes sets the completeness of each dependency scope to the worst completeness among the namespaces
// that it depends on. c.mu must be held.
func (c *Compiler) updateDependencyScopes() {
	for scope, d := range c.dependencies {
		worst := xds.Complete
		for name := range d.ports {
			if ns := c.namespaces[name.Namespace]; ns != nil {
				worst = max(worst, ns.published)
			}
		}
		c.setCompleteness(&d.published, worst, scope)
	}
}

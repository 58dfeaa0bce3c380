package resources

import (
	"net/netip"
	"slices"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// RedirectedDependencyClusters returns the clusters that a client uses for redirected connections to the ClusterIPs of
// its declared dependencies, sorted.
func (c *Compiler) RedirectedDependencyClusters(dir Services, client Client, ds []nodecache.Dependency) (names []string) {
	if !client.Redirect || len(ds) == 0 {
		return nil
	}
	c.mu.RLock()
	defer c.mu.RUnlock()
	r := c.resolver(dir)
	for _, d := range ds {
		for _, t := range dependencyTargets(dir, r, client.Namespace, d) {
			for _, to := range r.ServiceDestinations(endpoints.Security{}, r.Service(t.Service), dir.RoutesOf(t.Service), nil, endpoints.Detected{}) {
				if to.Addr.Port() == t.Port {
					names = append(names, c.destinationClusters(&client, to, t.Candidates, d.Service)...)
				}
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// dependencyTargets returns the target of a dependency's authority. Without an authority, it returns the namespace's
// Service ports that serve the gRPC service.
func dependencyTargets(dir Services, r *endpoints.Resolver, namespace string, d nodecache.Dependency) (all []endpoints.Target) {
	if d.Authority != "" {
		return []endpoints.Target{r.Resolve(namespace, d.Authority, d.Service)}
	}
	for _, name := range dir.ServiceNames() {
		if name.Namespace != namespace || r.Service(name) == nil {
			continue
		}
		for _, port := range r.Service(name).Ports {
			if t := r.ResolvePort(name, port.Port); slices.Contains(t.Candidates.Services(), d.Service) {
				all = append(all, t)
			}
		}
	}
	return all
}

// destinationClusters returns a client's clusters for the calls of a gRPC service to a destination, or for any protocol
// if service is empty. c.mu must be held for reading or writing.
func (c *Compiler) destinationClusters(client *Client, to redirection.Destination, cs endpoints.Candidates, service string) (names []string) {
	number, ok := c.options.Number(to.Addr)
	if !ok {
		return nil
	}
	sidecar, caller := client.Redirection(), redirection.AllCallers
	if client.PodUID != "" {
		caller = redirection.StrictCallers // the pod can become strict at any time
	}
	tunnel := clustername.TunnelPrefix + number.String() + clustername.RawSuffix
	switch to.Path(caller, sidecar) {
	case redirection.Tunneled:
		return []string{tunnel}
	case redirection.Direct, redirection.Refused:
		return nil
	}
	for _, s := range c.clusterServices(to.Addr, cs, service) {
		names = append(names, RedirectedCluster(number, s))
	}
	if service == "" {
		names = append(names, clustername.PassthroughPrefix+number.String())
	}
	if service == "" && sidecar.Tunnels && len(cs.TunnelEndpoints()) > 0 {
		names = append(names, tunnel)
	}
	return names
}

// clusterServices returns the arguments of [RedirectedCluster] for destinationClusters.
func (c *Compiler) clusterServices(to netip.AddrPort, cs endpoints.Candidates, service string) []string {
	switch isShared := c.routes.IsShared(to); {
	case isShared && service != "":
		return []string{clustername.SharedService}
	case isShared:
		return []string{clustername.SharedService, ""}
	case service != "":
		return []string{service}
	}
	return append(cs.Services(), "")
}

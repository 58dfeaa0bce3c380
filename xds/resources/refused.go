package resources

import (
	"strings"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/envoy"
)

// A name for which its namespace has no room never reaches the compiler's tables. This file has what the caller needs to
// decide that, and the resources that it publishes instead. They belong in a client's last scope.

// refusedSuffix ends the version of a [RefusedCluster].
const refusedSuffix = "-refused"

// RefusedClusterScope returns the scope of the refused clusters of a namespace's sidecars whose unknown.sock is at socket.
func RefusedClusterScope(namespace, socket string) xds.Scope {
	return xds.DemandScope(namespace + "#refused#" + socket)
}

// RefusedListenerScope returns the scope of the refused listeners of a namespace's proxyless clients.
func RefusedListenerScope(namespace string) xds.Scope {
	return xds.ProxylessScope(namespace + "#refused")
}

// RefusedCluster returns the placeholder for a cluster that a sidecar cannot get. Its calls go to unknown.sock.
func RefusedCluster(namespace, socket, name string) (*xds.Resource, error) {
	id := xds.ID{Type: xds.Cluster, Name: name, Scope: RefusedClusterScope(namespace, socket)}
	r, err := xds.NewResource(id, envoy.PlaceholderCluster(clustername.Parse(name), namespace+"/"+AnyPod, socket))
	if err != nil {
		return nil, err
	}
	return r.WithVersion(r.Version + refusedSuffix), nil
}

// IsRefusedVersion reports whether a cluster that a sidecar holds is a [RefusedCluster].
func IsRefusedVersion(version string) bool { return strings.HasSuffix(version, refusedSuffix) }

// RefusedListener returns the placeholder for a listener that a proxyless client cannot get. Its calls fail with the
// reason, once the client also has the cluster that [clustername.ForNoEndpoints] names.
func RefusedListener(namespace, name, reason string) (*xds.Resource, error) {
	id := xds.ID{Type: xds.Listener, Name: name, Scope: RefusedListenerScope(namespace)}
	return xds.NewResource(id, envoy.APIListener(name, []*routev3.Route{envoy.UnservedRoute(reason)}))
}

// IsRequested reports whether a client in the namespace has a name. id has no scope.
func (c *Compiler) IsRequested(namespace string, id xds.ID) bool {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if id.Type == xds.Cluster && c.placeholders[requestID{namespace, id.Name}] != nil {
		return true
	}
	return c.proxyless[proxylessID{namespace, id.Type, id.Name}] != nil
}

// ListenerClusters returns the clusters to which a requested listener routes calls.
func (c *Compiler) ListenerClusters(namespace, listener string) []string {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if p := c.proxyless[proxylessID{namespace, xds.Listener, listener}]; p != nil {
		return envoy.APIClusters(p.routes.current...)
	}
	return nil
}

// DeadClusters returns the requested names of a namespace that nothing serves: those without a placeholder, and those whose
// placeholder has had no call since the last [Compiler.ExpireClusters].
func (c *Compiler) DeadClusters(namespace string) (expired, idle []string) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for id := range c.unserved.dormant {
		if id.namespace == namespace {
			expired = append(expired, id.name)
		}
	}
	for id, n := range c.unserved.active {
		if id.namespace == namespace && !n.idleSince.IsZero() {
			idle = append(idle, id.name)
		}
	}
	return expired, idle
}

// HasDestination reports whether something would serve a cluster if a sidecar in the namespace requested it.
func (c *Compiler) HasDestination(dir Services, namespace, name string) bool {
	ref := clustername.Parse(name)
	c.mu.RLock()
	defer c.mu.RUnlock()
	if ref.Kind == clustername.ByName {
		return c.hasCluster(name, xds.NamespaceScope(namespace))
	}
	authority := c.authorityOf(ref)
	if authority == "" {
		return false
	}
	t := c.resolver(dir).Resolve(namespace, authority, ref.GRPC)
	return t.Reason == "" && !t.Candidates.NoneServes(ref.GRPC)
}

package resources

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// ServiceView describes a gRPC service for listings.
type ServiceView struct {
	Name      string `json:"name"`
	Namespace string `json:"namespace"`
	// Owners are the keys of the provider's owners.
	Owners []string `json:"owners"`
	// Claimants are the keys of the conflicting providers' owners, which receive no calls addressed by service name.
	Claimants []string `json:"claimants"`
	// Policy is the provider's traffic policy in annotation syntax, if any.
	Policy    string         `json:"policy,omitempty"`
	Endpoints []EndpointView `json:"endpoints"`
	// Order describes the workloads that implement the service in rank order, starting with the provider.
	Order []string `json:"-"`
	// Exported lists, sorted, the namespaces whose clients use this service because they have no local provider.
	Exported []string `json:"-"`
}

// EndpointView is one endpoint of a [ServiceView].
type EndpointView struct {
	// Address is ip:port, or host:port of an ExternalName Service.
	Address string `json:"address"`
	Pod     string `json:"pod"` // namespace/name; empty if the address has no pod
	Node    string `json:"node"`
	// State is serving or draining, or [StateInherited].
	State string `json:"state"`
	// NodeLost is set if no agent can reach the node. The endpoint is used only if all others fail.
	NodeLost bool `json:"nodeLost,omitempty"`
	// NodeNotReady is set if the node is NotReady but reachable. The endpoint receives calls because no other endpoint
	// is ready.
	NodeNotReady bool               `json:"nodeNotReady,omitempty"`
	Owner        nodecache.OwnerKey `json:"-"`
	endpoint     endpoints.Endpoint
}

// StateInherited is the state of a serving pod that inherited the service; see [nodecache.InheritedService].
const StateInherited = "presumed"

func newEndpointView(e endpoints.Endpoint) EndpointView {
	v := EndpointView{
		Address: e.String(), Node: e.Node, State: e.State.String(), NodeLost: e.NodeLost, NodeNotReady: e.NodeNotReady,
		Owner: e.Pod.Owner, endpoint: e,
	}
	if e.Inherited && e.IsServing() {
		v.State = StateInherited
	}
	if e.Pod.Name != "" && e.Host == "" {
		v.Pod = e.Pod.String()
	}
	return v
}

// ByName reports whether the endpoint is a DNS name that clients resolve themselves.
func (e *EndpointView) ByName() bool { return e.endpoint.Host != "" }

// IsPodUnknown reports whether the endpoint's EndpointSlice names a pod that the agent has not seen.
func (e *EndpointView) IsPodUnknown() bool { return e.endpoint.Pod != nil && e.endpoint.IsPodUnknown() }

// String describes the address, pod and node.
func (e *EndpointView) String() string {
	if e.ByName() {
		return e.Address + ", resolved by DNS"
	}
	if e.endpoint.Remote {
		return e.Address + ", which leads to another cluster"
	}
	if e.Pod == "" {
		return e.Address + ", not a pod address"
	}
	return fmt.Sprintf("%s pod %s on node %q", e.Address, e.Pod, e.Node)
}

// ServiceDetails is a service with the views of its owners.
type ServiceDetails struct {
	ServiceView
	// Provider and Rivals are the owners of the provider and of the conflicting providers, including owners without
	// pods. For an imported service, they are in other namespaces.
	Provider, Rivals []*nodecache.Owner
}

// describe returns the details of a service implemented by the given owners.
func (c *Compiler) describe(id serviceID, owners map[nodecache.OwnerKey]*nodecache.Owner) ServiceDetails {
	provider, conflicting, ranked := endpoints.FindProvider(id.name, owners)
	cluster := c.providerCluster(id, provider)
	d := ServiceDetails{Provider: provider, Rivals: conflicting}
	d.ServiceView = ServiceView{
		Name: id.name, Namespace: id.namespace,
		Owners: keysOf(endpoints.PreferWithPods(provider)), Claimants: keysOf(endpoints.WithPods(conflicting)),
		Endpoints: []EndpointView{},
		Policy:    cluster.Policy.String(),
	}
	for _, w := range ranked {
		d.Order = append(d.Order, w.String())
	}
	for _, e := range cluster.Endpoints {
		d.Endpoints = append(d.Endpoints, newEndpointView(e))
	}
	return d
}

func keysOf(owners []*nodecache.Owner) []string {
	keys := make([]string, len(owners))
	for i, o := range owners {
		keys[i] = o.Key.String()
	}
	return keys
}

func compareOwners(a, b *nodecache.Owner) int {
	return cmp.Or(cmp.Compare(a.Name, b.Name), endpoints.CompareKeys(a.Key, b.Key))
}

// Services returns all services, sorted by namespace and name. It scans all state and is meant for diagnostics.
func (c *Compiler) Services() []ServiceView {
	c.mu.RLock()
	defer c.mu.RUnlock()
	views := []ServiceView{}
	for ns, n := range c.namespaces {
		for name, s := range n.services {
			if len(s.owners) == 0 {
				continue
			}
			v := c.describe(serviceID{ns, name}, s.owners).ServiceView
			v.Exported = c.importers(serviceID{ns, name})
			views = append(views, v)
		}
	}
	slices.SortFunc(views, func(a, b ServiceView) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	return views
}

// importers returns the namespaces whose clients import the service. c.mu must be held for reading or writing.
func (c *Compiler) importers(id serviceID) (namespaces []string) {
	for ns := range c.modes {
		s := c.service(serviceID{ns, id.name})
		if s != nil && len(s.owners) == 0 && s.provider.Namespace == id.namespace {
			namespaces = append(namespaces, ns)
		}
	}
	slices.Sort(namespaces)
	return namespaces
}

// DescribeService returns the details of a service, or false if it has no cluster in the namespace.
func (c *Compiler) DescribeService(namespace, service string) (ServiceDetails, bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	id := serviceID{namespace, service}
	owners := c.ownersOf(id)
	if len(owners) == 0 || c.service(id) == nil {
		return ServiceDetails{}, false
	}
	return c.describe(id, owners), true
}

// DescribeExportedService returns a service exported to a namespace that has no clients yet, or false if there is none.
// For namespaces with clients, use [Compiler.DescribeService].
func (c *Compiler) DescribeExportedService(namespace, name string) (ServiceDetails, bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	id := serviceID{namespace, name}
	owners := c.exporters(id)
	if len(owners) == 0 || !endpoints.HasCluster(name) {
		return ServiceDetails{}, false
	}
	return c.describe(id, owners), true
}

// Names returns the services of a namespace, sorted.
func (c *Compiler) Names(namespace string) []string {
	c.mu.RLock()
	defer c.mu.RUnlock()
	ns := c.namespaces[namespace]
	if ns == nil {
		return nil
	}
	return sortedKeys(ns.services, cmp.Compare[string])
}

// Providers returns the owners that provide a service and have pods, or all of its owners if none has pods. It returns
// nil if the namespace has no such service.
func (c *Compiler) Providers(namespace, service string) []*nodecache.Owner {
	c.mu.RLock()
	defer c.mu.RUnlock()
	provider, _, _ := endpoints.FindProvider(service, c.ownersOf(serviceID{namespace, service}))
	return endpoints.PreferWithPods(provider)
}

// ConflictingProviders returns a description of a service's provider, and the owners with pods that implement the
// service but receive no calls addressed by its name. Both are empty if the namespace has no such service.
func (c *Compiler) ConflictingProviders(namespace, service string) (provider string, conflicting []*nodecache.Owner) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	s := c.service(serviceID{namespace, service})
	if s == nil || len(s.owners) == 0 {
		return "", nil
	}
	_, conflicting, ranked := endpoints.FindProvider(service, s.owners)
	return ranked[0].String(), endpoints.WithPods(conflicting)
}

// DescribeSpread returns a one-line summary of how calls are balanced across a cluster's endpoints, or "" if there are
// none.
func (c *Compiler) DescribeSpread(views []EndpointView) string {
	var es []endpoints.Endpoint
	for _, v := range views {
		if !v.ByName() {
			es = append(es, v.endpoint)
		}
	}
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.locality.Describe(es)
}

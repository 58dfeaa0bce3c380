package resources

import (
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// ServicePolicy returns the traffic policy for calls to a Kubernetes Service, or nil for the defaults.
func (c *Compiler) ServicePolicy(dir Services, service nodecache.Name) *nodecache.Policy {
	return c.resolver(dir).ServicePolicy(service, nil)
}

// ProviderPolicy returns the traffic policy for calls that name only the gRPC service, or nil for the defaults.
func (d *ServiceDetails) ProviderPolicy() *nodecache.Policy {
	return endpoints.ProviderPolicy(d.Provider)
}

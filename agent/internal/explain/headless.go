//go:build linux

package explain

import (
	"fmt"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/envoy"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// namesHeadless reports whether an authority names a headless Service that has opted in, rather than one of its pods.
// A health stream does not count, because it stays with the dialed pod.
func (c *call) namesHeadless(to *resources.Resolution) bool {
	return to.Pod == "" && c.Directory.BalancesPods(to.Service) && c.Path != envoy.HealthWatch
}

// useHeadless treats a redirected call that names a headless Service like one to the sidecar's own address, whose clusters
// and rules it shares.
func (c *call) useHeadless(to *resources.Resolution) {
	c.add(aboutRedirect, "the call names headless Service %s, so it is load-balanced whichever pod was dialed", to.Service)
	host := to.Service.Name + "." + to.Service.Namespace
	c.dialed, c.paths = "", nil
	c.name = c.routeByName(fmt.Sprint(host, ":", to.Port))
	c.headlessAuthority = fmt.Sprint(host, ":", servicePortFor(c.Directory.Service(to.Service), to.Port))
}

// servicePortFor returns the port of a Service that leads to a port of its pods. v may be nil.
func servicePortFor(v *nodecache.ServiceView, podPort uint16) uint16 {
	if v == nil {
		return podPort
	}
	for _, port := range v.Ports {
		for _, slice := range v.Slices {
			if target, ok := slice.Target(v.KubeService, port); ok && target == podPort {
				return port.Port
			}
		}
	}
	return podPort
}

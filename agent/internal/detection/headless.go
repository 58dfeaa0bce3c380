package detection

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/nodecache"
)

// HeadlessServiceAt returns the headless Service that leads clients to a pod's address and port. If there are several,
// it returns the first by name.
func HeadlessServiceAt(dir *nodecache.Directory, to netip.AddrPort) (_ nodecache.Name, found bool) {
	pod, _ := dir.PodViewAt(to.Addr())
	var listing, others []nodecache.Name
	for _, e := range pod.Endpoints {
		switch {
		case !e.Service.Headless:
		case e.Service.HasPort(to.Port()):
			listing = append(listing, e.Service.Key())
		default: // DNS returns the pod's address for any port
			others = append(others, e.Service.Key())
		}
	}
	byName := func(a, b nodecache.Name) int { return strings.Compare(a.String(), b.String()) }
	switch {
	case len(listing) > 0:
		return slices.MinFunc(listing, byName), true
	case len(others) > 0:
		return slices.MinFunc(others, byName), true
	}
	return nodecache.Name{}, false
}

package resources

import (
	"iter"
	"net/netip"
	"strings"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/envoy"
)

// compileTCP publishes a requested cluster for redirected connections that the sidecar does not parse. c.mu must be
// held.
func (c *Compiler) compileTCP(r *endpoints.Resolver, q *requestedCluster) {
	scope := xds.DemandScope(q.namespace)
	destination, ok := c.options.Destination(q.ref.Number)
	t := c.resolveRequested(r, q)
	if !ok || c.unserved.dormant[q.requestID] {
		c.removeCluster(q.name, scope)
		return
	}
	cluster := endpoints.Cluster{Ref: q.ref}
	if q.ref.IsTunnel() {
		service := r.Service(t.Service)
		cluster.Policy = envoy.TCPPolicy(service != nil && service.ClientIP)
		cluster.Endpoints = t.Candidates.TunnelEndpoints()
	} else {
		cluster.Policy, cluster.AnyProtocol = envoy.TCPPolicy(false), true
		cluster.Endpoints = []endpoints.Endpoint{endpoints.AtService(r.Service(t.Service), destination)}
		cluster.Tunneled = endpoints.Security{UncertifiedSince: c.uncertifiedSince}.TunnelCallers(t.Candidates)
	}
	cluster.TunnelListener = netip.AddrPortFrom(q.ref.Number, c.options.CapturePort+redirection.TunnelOffset)
	c.publishCluster(q.namespace, scope, &cluster, plainSidecar)
}

// TunnelTargets yields the known pods that a namespace's tunnels to an address can reach, with their ports.
func TunnelTargets(dir *nodecache.Directory, namespace string, to netip.AddrPort) iter.Seq2[*nodecache.Pod, TunnelPort] {
	return func(yield func(*nodecache.Pod, TunnelPort) bool) {
		for _, e := range endpoints.NewResolver(dir, "", "").Resolve(namespace, to.String(), "").Candidates.TunnelEndpoints() {
			for _, port := range TunnelPorts(dir, e.Pod.UID) {
				if port.Port == e.Addr.Port() && !yield(e.Pod, port) {
					return
				}
			}
		}
	}
}

// TCPClusterPattern is a regular expression for the names that the clusters of [ParseTCPCluster] have in statistics.
// The name of a cluster for raw tunnels continues with "/raw".
const TCPClusterPattern = `(` + clustername.TunnelPrefix + `|` + clustername.PassthroughPrefix + `)127_[0-9_]+`

// ParseTCPCluster returns the redirect address in the name of a cluster for tunneled or passed-through connections. It
// also accepts the name as it appears in statistics. ok is false for any other cluster.
func ParseTCPCluster(name string) (number netip.Addr, isTunnel, ok bool) {
	ref := clustername.Parse(strings.ReplaceAll(name, "_", "."))
	if !ref.IsTCP() {
		return netip.Addr{}, false, false
	}
	return ref.Number, ref.IsTunnel(), true
}

package attribution

import (
	"net/netip"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// resolveCluster attributes a cluster's connections to a destination.
func (r *Resolver) resolveCluster(c *Caller, cluster decode.TCPCluster) callstats.ConnectionKey {
	key := callstats.ConnectionKey{Caller: c.Party.Stable(), Encrypted: cluster.IsTunnel}
	if r.Destination == nil {
		return key
	}
	to, known := r.Destination(cluster.Number)
	if !known {
		return key
	}
	key = r.ResolveConnection(key.Caller, to)
	key.Encrypted = cluster.IsTunnel
	return key
}

// ResolveConnection attributes a caller's unencrypted connections to the Service or pod at an address.
func (r *Resolver) ResolveConnection(caller callstats.Party, to netip.AddrPort) callstats.ConnectionKey {
	key := callstats.ConnectionKey{Caller: caller, Port: to.Port()}
	if service, ok := r.Directory.ServiceAt(to.Addr()); ok {
		key.Service = service.String()
		key.Callee = r.Behind(key.Service).workload
	} else if pod := r.Store.At(to.Addr()); pod != nil {
		key.Callee = PartyOf(pod.Workload, pod.OwnerName)
	}
	return key
}

// deniedClusters reports for each cluster with unanswered tunnels whether a policy denies them.
func (r *Resolver) deniedClusters(c *Caller, f *decode.Flush) map[decode.TCPCluster]bool {
	denied := map[decode.TCPCluster]bool{}
	for _, s := range f.Connections {
		if _, known := denied[s.Cluster]; !known && (s.Measure == decode.MeasureUnanswered || s.Measure == decode.MeasureReset) {
			denied[s.Cluster] = r.isDenied(c, s.Cluster)
		}
	}
	return denied
}

// isDenied reports whether any pod of a cluster denies the caller's tunnels.
func (r *Resolver) isDenied(c *Caller, cluster decode.TCPCluster) bool {
	if r.Destination == nil || c.TLSPod == nil {
		return false
	}
	to, known := r.Destination(cluster.Number)
	if !known {
		return false
	}
	identity := mtls.Identity{
		Namespace:      c.Namespace,
		ServiceAccount: c.TLSPod.ServiceAccount,
		Workload:       authz.TargetOf(authz.WorkloadOf(c.TLSPod)).Name,
	}
	for pod, port := range resources.TunnelTargets(r.Directory, c.Namespace, to) {
		tunnel := resources.TunnelTo(pod, port)
		tunnel.Caller = identity
		rules, _ := r.Store.Policies().For(pod)
		if result, _ := rules.Decide(tunnel); result == authz.Refused {
			return true
		}
	}
	return false
}

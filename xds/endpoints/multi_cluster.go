package endpoints

import (
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
)

// locate determines whether a candidate is in another cluster. Imported slices can also list this cluster's own pods,
// with or without a targetRef.
func (r *Resolver) locate(c *Candidate, v *nodecache.ServiceView, e *nodecache.ServiceEndpoint) {
	if e.Slice.Imported && c.podView.Pod == nil {
		if pod, ok := r.dir.PodViewAt(e.Addr); !ok || e.Endpoint.Pod != "" {
			// The names of pods and nodes in another cluster mean nothing here.
			c.Remote, c.Pod.UID, c.Node, c.NodeLost = true, "", "", false
		} else if pod.Locality != nodecache.LocalityDefault {
			c.Pod.Locality = pod.Locality
		}
	}
	c.Standby = v.ClusterAffinity == nodecache.AffinityLocal && c.Remote ||
		v.ClusterAffinity == nodecache.AffinityRemote && !c.Remote
}

// withWorkingClusterIP adds the ClusterIP of a global Service if no candidate is ready. It leads to the other clusters,
// whose endpoints need not be in any EndpointSlice. An idled Service gets its ClusterIP too, because a packet wakes it.
func (cs Candidates) withWorkingClusterIP(v *nodecache.ServiceView, port uint16, ipv6 bool) Candidates {
	if !v.Global && !v.Idled || len(v.ClusterIPs) == 0 || cs.anyReady() {
		return cs
	}
	e := AtService(v, clusterIP(v, port, ipv6))
	e.Remote = v.Global
	return append(cs, Candidate{Endpoint: e})
}

// splitStandby splits off the endpoints in clusters that are not preferred, unless there are no others. A locality
// policy of the local pods implies that their cluster is preferred.
func (l *Locality) splitStandby(es []Endpoint) (preferred, standby []Endpoint) {
	isRemote, isStandby := func(e Endpoint) bool { return e.Remote }, func(e Endpoint) bool { return e.Standby }
	if !slices.ContainsFunc(es, isRemote) {
		return es, nil
	}
	if slices.ContainsFunc(es, isStandby) {
		return splitOff(es, isStandby)
	}
	if local, remote := splitOff(es, isRemote); l.order(local).policy > nodecache.LocalityEven {
		return local, remote
	}
	return es, nil
}

// forOtherClusters adjusts the rule of a Service port whose ClusterIP may lead to other clusters.
func forOtherClusters(rule redirection.Rule, v *nodecache.ServiceView, port nodecache.ServicePort, cs Candidates) redirection.Rule {
	hasRemote := slices.ContainsFunc(cs, func(c Candidate) bool { return c.Remote && c.isReady() })
	if !hasRemote && !v.Global || slices.ContainsFunc(cs, Candidate.isExcluded) {
		return rule
	}
	if v.ClusterAffinity == nodecache.AffinityRemote && !hasRemote && !rule.Routed {
		// Only the network plugin knows the preferred endpoints.
		rule.Proxy = min(rule.Proxy, redirection.TLSCallers)
	}
	if !rule.IsHTTP() && !hasOwnTLS(port, cs) {
		rule.Refuse = max(rule.Refuse, redirection.StrictCallers) // mTLS does not reach other clusters
	}
	return rule
}

// hasOwnTLS reports whether the applications encrypt the connections to a Service port.
func hasOwnTLS(port nodecache.ServicePort, cs Candidates) bool {
	return isMarkedTLS(port) || slices.ContainsFunc(cs, Candidate.speaksTLS)
}

// isMarkedTLS reports whether a port's appProtocol, or else its name, implies TLS.
func isMarkedTLS(port nodecache.ServicePort) bool {
	name := strings.ToLower(port.AppProtocol)
	if name == "" {
		name, _, _ = strings.Cut(port.Name, "-")
	}
	return slices.Contains([]string{"https", "tls", "grpcs", "kubernetes.io/wss"}, name)
}

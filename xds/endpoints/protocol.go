package endpoints

import (
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
)

// protocol is the protocol that a port is known to speak.
type protocol uint8

const (
	unknownProtocol protocol = iota
	// likelyGRPC is proxied, but is too uncertain for anything that depends on the protocol.
	likelyGRPC
	plaintextGRPC
	tlsProtocol
	otherProtocol
)

// protocolOf returns the protocol of a pod's port, whether or not the pod is ready. o may be nil. The first of these
// decides: declared services, the response to a query, the response of the previous revision, and the port's markers.
// Any gRPC response counts, even if reflection is missing, denied or empty.
func protocolOf(o *nodecache.Owner, pod nodecache.PodView, port uint16) protocol {
	if isDeclared(pod, port) {
		return plaintextGRPC
	}
	state := o.PortState(pod.Pod, port)
	if p := respondedProtocol(state); p != unknownProtocol {
		return p
	}
	isMarked := pod.IsMarked(port)
	if !pod.AllowsQueries() || !isMarked && !slices.Contains(pod.TentativePorts(), port) {
		// No query will correct a wrong guess, so the marker must also rule out TLS.
		if pod.IsPlaintext(port) {
			return plaintextGRPC
		}
		return unknownProtocol
	}
	earlier := o.EarlierPortState(port)
	// A silent successor of a gRPC server is probably slow or hung.
	if p := respondedProtocol(earlier); p != unknownProtocol && (state == "" || p != plaintextGRPC || o.Hung) {
		return p
	}
	isSilent := state == nodecache.PortSilent || earlier == nodecache.PortSilent
	switch {
	case pod.IsPlaintext(port), isMarked && !isSilent:
		return plaintextGRPC
	case !isMarked && pod.DeclaresOtherProtocol(port):
		return unknownProtocol
	}
	return likelyGRPC
}

func isDeclared(pod nodecache.PodView, port uint16) bool {
	return slices.ContainsFunc(pod.Declared, func(d nodecache.Declared) bool { return d.Port == port })
}

// isKnownGRPC reports whether a pod's port has declared services, or has responded as gRPC in this revision or the
// previous one. A marker is not enough: if it is wrong and the server speaks first, both sides would wait forever.
// o may be nil.
func isKnownGRPC(o *nodecache.Owner, pod nodecache.PodView, port uint16) bool {
	if protocolOf(o, pod, port) != plaintextGRPC {
		return false
	}
	return isDeclared(pod, port) || o.PortState(pod.Pod, port).IsGRPC() || o.EarlierPortState(port).IsGRPC()
}

// BackendProtocol returns [Settings.AnyProtocol] and [Settings.MostlyHTTP2] for a route's backend on a Service port with
// these candidates. Requests keep their HTTP version, because many servers take all HTTP/2 for gRPC and serve the rest
// by HTTP/1.1. For a mirrored request, Envoy does not know the caller's version, and would send HTTP/1.1.
func (cs Candidates) BackendProtocol(b clustername.Backend, port nodecache.ServicePort, isTranscoded bool) (anyProtocol, mostlyHTTP2 bool) {
	isHTTP2 := b.GRPC != "" || b.Mirror == clustername.MirrorGRPC || cs.expectsHTTP2(port)
	if isTranscoded || port.AppProtocol == "kubernetes.io/h2c" || isHTTP2 && b.Ref().Kind == clustername.Mirror {
		return false, false
	}
	return true, isHTTP2
}

// expectsHTTP2 reports whether a Service port with these candidates speaks HTTP/2. An appProtocol is binding. A name is
// only a hint: gRPC-Web also runs over HTTP/1.1, and a pod may have responded with another protocol.
func (cs Candidates) expectsHTTP2(port nodecache.ServicePort) bool {
	if (nodecache.ServicePort{AppProtocol: port.AppProtocol}).IsGRPC() {
		return true
	}
	return isGRPC(port) && !strings.HasPrefix(port.Name, "grpc-web") && !slices.ContainsFunc(cs, func(c Candidate) bool {
		return c.podView.Pod != nil && c.NotCalled != NoSuchPort && protocolOf(c.owner, c.podView, c.Addr.Port()) == otherProtocol
	})
}

// respondedProtocol returns the protocol that a port in the given state has responded with.
func respondedProtocol(state nodecache.PortState) protocol {
	switch {
	case state.IsGRPC():
		return plaintextGRPC
	case state == nodecache.PortTLS:
		return tlsProtocol
	case state == nodecache.PortNotGRPC:
		return otherProtocol
	}
	return unknownProtocol
}

// streamLimit returns [Settings.StreamLimit]. A tunnel's streams end at the server's sidecar.
func (c *Cluster) streamLimit() (lowest uint8) {
	if c.Ref.IsTCP() {
		return 0
	}
	if c.Policy.IsHashed() && c.awaitsStreamLimit() {
		return 1 // Envoy would retry a refused call on another pod
	}
	if c.Policy != nil {
		lowest = c.Policy.StreamsPerConnection
	}
	for i := range c.Endpoints {
		if limit := c.Endpoints[i].StreamLimit; limit != 0 && (lowest == 0 || limit < lowest) {
			lowest = limit
		}
	}
	return lowest
}

// awaitsStreamLimit reports whether no pod has told its stream limit yet. The pods of a new revision are assumed to have
// the limit of the others, so that a rollout replaces no cluster.
func (c *Cluster) awaitsStreamLimit() bool {
	awaits := false
	for i := range c.Endpoints {
		e := &c.Endpoints[i]
		if e.AwaitsStreamLimit {
			awaits = true
		} else if !e.LastResort {
			return false
		}
	}
	return awaits
}

// KeepStreamLimit keeps the current limit while the plan has no pods, so that scaling to zero replaces no cluster.
func (p *Plan) KeepStreamLimit(current Settings) {
	hasPods := func(g Group) bool {
		return slices.ContainsFunc(g.Endpoints, func(e Endpoint) bool { return !e.LastResort })
	}
	if !slices.ContainsFunc(p.Groups, hasPods) {
		p.StreamLimit = current.StreamLimit
	}
}

package endpoints

import (
	"net/netip"
	"slices"

	"github.com/fingerpost/fingerpost/nodecache"
)

// UnknownService stands for every gRPC service that no workload is known to serve.
const UnknownService = "?"

// Reasons why a candidate receives no calls, regardless of the gRPC service. Package resources exports these values,
// so they must not be reworded.
const (
	NoSuchPort       = "its EndpointSlice does not lead from that port to one of its own"
	EndpointNotReady = nodecache.ReasonEndpointNotReady
	NoAddress        = "its EndpointSlice names no address"
	PodNotServing    = "it is no pod that serves"
	OtherNode        = "it is on another node, and the Service's internalTrafficPolicy is Local"
)

// Candidate is an endpoint of a target, before filtering by the called gRPC service.
type Candidate struct {
	Endpoint
	podView nodecache.PodView // Pod is nil if the endpoint has no known pod
	owner   *nodecache.Owner  // nil if the endpoint has no pod or the pod is unknown
	// NotCalled is the reason why the candidate receives no calls at all, or empty.
	NotCalled string
}

// Candidates are the candidates of one target.
type Candidates []Candidate

// candidates returns a Service's endpoints for the given port number. Like kube-proxy, it uses the EndpointSlices of
// one IP family. If podPorts is set, the number may also be a pod port, because a headless Service's name resolves
// directly to its pods.
func (r *Resolver) candidates(v *nodecache.ServiceView, number uint16, podPorts, ipv6 bool) Candidates {
	port, listed := PortOf(v.KubeService, number)
	// An endpoint without addresses uses its pod's address, in either family.
	ofFamily := func(e nodecache.ServiceEndpoint) bool { return len(e.Addrs) == 0 || e.Addr.Is6() == ipv6 }
	if len(v.ClusterIPs) == 0 && !slices.ContainsFunc(v.Endpoints, ofFamily) {
		ipv6 = !ipv6 // use the family that DNS would return
	}
	policy, others := r.ServicePolicy(v.Key(), nil), otherAddrs(v, ipv6)
	type targetPort struct {
		number uint16
		found  bool
	}
	targets := map[*nodecache.EndpointSlice]targetPort{} // a slice can have thousands of ports
	cs := make(Candidates, 0, len(v.Endpoints))
	for i := range v.Endpoints {
		e := &v.Endpoints[i]
		if !ofFamily(*e) {
			continue
		}
		target, ok := targets[e.Slice]
		if !ok {
			target = targetPort{number: number, found: true}
			hasNumber := func(p nodecache.EndpointPort) bool { return p.Port == number }
			isPodPort := podPorts && slices.ContainsFunc(e.Slice.Ports, hasNumber)
			if listed && !isPodPort {
				target.number, target.found = e.Slice.Target(v.KubeService, port)
			}
			targets[e.Slice] = target
		}
		c := r.candidate(v, e, target.number, target.found)
		c.OtherAddr = others[e.Endpoint.Pod]
		c.applyHashing(policy)
		// An endpoint can appear in several slices, while it moves between them or if they have different ports.
		if last := len(cs) - 1; last >= 0 && cs[last].Addr.Addr() == e.Addr && cs[last].Pod.UID == c.Pod.UID && c.Pod.UID != "" {
			if c.NotCalled == "" && (cs[last].NotCalled != "" || c.State < cs[last].State) {
				cs[last] = c
			}
			continue
		}
		cs = append(cs, c)
	}
	return cs.withWorkingClusterIP(v, number, ipv6)
}

// candidate builds the candidate for a Service endpoint. found reports whether the endpoint has the target port.
func (r *Resolver) candidate(v *nodecache.ServiceView, e *nodecache.ServiceEndpoint, port uint16, found bool) Candidate {
	c := Candidate{podView: e.Pod, Endpoint: Endpoint{
		Addr: netip.AddrPortFrom(e.Addr, port), Pod: e.Pod.Pod, State: e.State, Node: e.Node, Zone: e.Zone,
		NodeLost: e.NodeState == nodecache.NodeLost,
	}}
	if v.UsesKubeProxy() {
		c.Hints = e.Hints
	}
	if c.Pod != nil {
		c.owner, c.Node, c.Zone = r.Owner(c.Pod.Owner), c.Pod.Node, e.Pod.Zone()
	} else if pod, ok := r.findTLSPod(e); ok {
		c.podView, c.Pod, c.owner = pod, pod.Pod, r.Owner(pod.Owner)
	} else {
		c.Pod = &nodecache.Pod{UID: e.Endpoint.Pod, Common: &nodecache.Common{Locality: v.Locality}}
	}
	r.locate(&c, v, e)
	switch {
	case !found:
		c.NotCalled = NoSuchPort
	case e.State == nodecache.Absent && e.Reason == nodecache.ReasonEndpointNotReady:
		c.NotCalled = EndpointNotReady
	case e.State == nodecache.Absent:
		c.NotCalled = PodNotServing
	case !e.Addr.IsValid():
		c.NotCalled = NoAddress
	case v.Local && c.Node != r.node:
		c.NotCalled = OtherNode
	}
	return c
}

// findTLSPod returns the mTLS pod at the address of an endpoint without a targetRef, because callers need its UID to
// reach it. Only the EndpointSlice decides whether the endpoint is ready.
func (r *Resolver) findTLSPod(e *nodecache.ServiceEndpoint) (nodecache.PodView, bool) {
	if e.Endpoint.Pod != "" || !e.Addr.IsValid() {
		return nodecache.PodView{}, false
	}
	pod, ok := r.dir.PodViewAt(e.Addr)
	return pod, ok && pod.TLS != nodecache.TLSDisabled
}

// lacks reports whether the endpoint is known not to serve the gRPC service. An empty service means any call.
func (c *Candidate) lacks(service string) bool {
	return service != "" && c.owner.Lacks(c.Pod, c.Addr.Port(), service)
}

// Lacks reports whether the candidate receives calls, but not for this gRPC service.
func (c *Candidate) Lacks(service string) bool { return c.NotCalled == "" && c.lacks(service) }

// Endpoints returns the endpoints that receive calls to the gRPC service.
func (cs Candidates) Endpoints(service string) []Endpoint {
	var es []Endpoint
	for i := range cs {
		if c := &cs[i]; c.NotCalled == "" && !c.lacks(service) {
			e := c.Endpoint
			e.StreamLimit = c.owner.StreamLimit(c.Pod)
			e.AwaitsStreamLimit = c.owner.AwaitsStreamLimit()
			es = append(es, e)
		}
	}
	return applyNotReadyNodes(sortUnique(es))
}

// NoneServes reports whether every candidate is known not to serve the gRPC service. It returns false if there are no
// candidates.
func (cs Candidates) NoneServes(service string) bool {
	lacking := false
	for i := range cs {
		c := &cs[i]
		switch {
		case c.NotCalled == NoSuchPort:
		case !c.lacks(service):
			return false
		default:
			lacking = true
		}
	}
	return lacking
}

// Uncollected returns the owners whose discovery is in progress or will start soon.
func (cs Candidates) Uncollected() []nodecache.OwnerKey {
	var keys []nodecache.OwnerKey
	for i := range cs {
		if c := &cs[i]; c.owner != nil && c.NotCalled == "" && isUncollected(c.owner) && !slices.Contains(keys, c.owner.Key) {
			keys = append(keys, c.owner.Key)
		}
	}
	return keys
}

func isUncollected(o *nodecache.Owner) bool {
	return o.Info == nil && len(o.Pods) > 0 &&
		(o.Knowledge == nodecache.Collecting || o.Knowledge == nodecache.Unknown && o.WhyNotCollectable("") == "")
}

// Services returns the gRPC services that a candidate is known to serve, sorted.
func (cs Candidates) Services() []string {
	var names []string
	for i := range cs {
		if c := &cs[i]; c.NotCalled != NoSuchPort {
			names = append(names, c.owner.ServicesOn(c.Pod, c.Addr.Port())...)
		}
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return !HasCluster(name) })
}

// MayServeOthers reports whether a candidate may serve undiscovered gRPC services: its port or the Service port is
// marked as gRPC or has responded as gRPC, but it has not listed its services. Candidates with pending discovery are
// ignored.
func (cs Candidates) MayServeOthers(port nodecache.ServicePort) bool {
	return slices.ContainsFunc(cs, func(c Candidate) bool {
		switch {
		case c.NotCalled != "" || c.lacks(UnknownService) || c.owner != nil && isUncollected(c.owner):
			return false
		case c.podView.Pod == nil:
			return port.IsGRPC()
		}
		return c.podView.IsMarked(c.Addr.Port()) || c.owner.PortState(c.Pod, c.Addr.Port()).IsGRPC()
	})
}

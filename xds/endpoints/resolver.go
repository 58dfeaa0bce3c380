package endpoints

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/fingerpost/fingerpost/nodecache"
)

// Directory is the data source of a [Resolver]. [nodecache.Directory] implements it.
type Directory interface {
	Owner(nodecache.OwnerKey) *nodecache.Owner
	Service(nodecache.Name) *nodecache.ServiceView
	ServiceAt(netip.Addr) (nodecache.Name, bool)
	PodViewAt(netip.Addr) (nodecache.PodView, bool)
	AnyPodView(uid string) (nodecache.PodView, bool)
	PolicyBehind(nodecache.Name) (*nodecache.Policy, bool)
}

// Resolver resolves call targets for the clients on one node. It caches each directory view that it reads, so its
// results are consistent with each other. It is not safe for concurrent use.
type Resolver struct {
	dir           Directory
	clusterDomain string
	node          string
	services      map[nodecache.Name]*nodecache.ServiceView
	owners        map[nodecache.OwnerKey]*nodecache.Owner
}

// NewResolver returns a resolver for clients on the given node.
func NewResolver(dir Directory, clusterDomain, node string) *Resolver {
	return &Resolver{
		dir: dir, clusterDomain: clusterDomain, node: node,
		services: map[nodecache.Name]*nodecache.ServiceView{}, owners: map[nodecache.OwnerKey]*nodecache.Owner{},
	}
}

// Owner returns an owner's view, or nil.
func (r *Resolver) Owner(key nodecache.OwnerKey) *nodecache.Owner {
	o, ok := r.owners[key]
	if !ok {
		o = r.dir.Owner(key)
		r.owners[key] = o
	}
	return o
}

// Service returns a Service's view, or nil.
func (r *Resolver) Service(name nodecache.Name) *nodecache.ServiceView {
	v, ok := r.services[name]
	if !ok {
		v = r.dir.Service(name)
		r.services[name] = v
	}
	return v
}

// Target is a resolved authority.
type Target struct {
	Service nodecache.Name // zero for a pod IP
	Port    uint16
	// OnePod is set if the authority refers to a single pod.
	OnePod     bool
	Candidates Candidates
	// Pinned gives a Service's callers session affinity, even if the Service has none. It makes a pod's callers reconnect.
	Pinned bool
	// IsUnready is set if the candidates come from [Resolver.KeepOpenConnections].
	IsUnready bool
	Refusal   Refusal
	// ClusterIP is the Service's virtual address, or zero if it has none.
	ClusterIP netip.AddrPort
	// Reason is set if the authority does not resolve to anything callable.
	Reason string
	// Subjects are the target's inputs. The target must be resolved again when any of them changes.
	Subjects []Subject

	view          *nodecache.ServiceView // nil unless the target is a whole Service
	isBackend     bool                   // of a route, whose calls never wait for a ready pod
	keepsAffinity bool                   // of a deleted Service
	isNarrowed    bool                   // see [Target.Narrow]
}

// VirtualAddrs returns the target's ClusterIP in both IP families.
func (t *Target) VirtualAddrs() ClusterIP {
	if !t.ClusterIP.IsValid() {
		return ClusterIP{}
	}
	return ClusterIP{Addr: t.ClusterIP, OtherAddr: AtService(t.view, t.ClusterIP).OtherAddr}
}

// HasReady reports whether any candidate receives calls, on some node.
func (t *Target) HasReady() bool { return t.Candidates.anyReady() }

// IsTerminatingPod reports whether the target is a single pod that is being deleted.
func (t *Target) IsTerminatingPod() bool {
	return t.OnePod && len(t.Candidates) == 1 && t.Candidates[0].Pod.IsTerminating()
}

// Subject is a Service, which need not exist, the IP address of a Service or pod, or the owner of a pod.
type Subject struct {
	Service nodecache.Name
	Addr    netip.Addr
	Owner   nodecache.OwnerKey
}

// Resolve resolves the authority of a call to the gRPC service. It looks up the host as cluster DNS would for a pod in
// the namespace.
func (r *Resolver) Resolve(namespace, authority, service string) Target {
	host, portText := SplitAuthority(authority)
	port, err := parsePort(portText)
	if err != nil {
		return Target{Reason: err.Error()}
	}
	t := Target{Port: port}
	if addr, err := netip.ParseAddr(strings.Trim(host, "[]")); err == nil {
		r.resolveAddr(&t, addr.Unmap(), service)
		return t
	}
	for _, name := range searchDNS(r.clusterDomain, namespace, host) {
		t.Subjects = append(t.Subjects, Subject{Service: name.service})
		v := r.Service(name.service)
		switch {
		case v == nil:
		case name.pod == "":
			r.resolveService(&t, v, v.IPv6)
			return t
		case v.Headless && v.External == "":
			if r.resolveHostname(&t, v, name.pod) {
				return t
			}
		}
	}
	t.Reason = "no Service or headless Service pod has this name"
	return t
}

// ResolvePort returns the target of calls to the port of a Service, which need not exist.
func (r *Resolver) ResolvePort(service nodecache.Name, port uint16) Target {
	t := Target{Port: port, Subjects: []Subject{{Service: service}}}
	if v := r.Service(service); v != nil {
		r.resolveService(&t, v, v.IPv6)
	}
	return t
}

// ResolveBackend returns the target for a route backend, whose Service must exist. Unlike in an authority, the port
// never refers to a pod port of a headless Service.
func (r *Resolver) ResolveBackend(v *nodecache.ServiceView, port uint16) Target {
	return Target{
		Service:    v.Key(),
		Port:       port,
		Candidates: r.candidates(v, port, false, v.IPv6),
		ClusterIP:  clusterIP(v, port, v.IPv6),
		isBackend:  true,
		view:       v,
	}
}

// resolveAddr resolves the IP address of a Service or pod.
func (r *Resolver) resolveAddr(t *Target, addr netip.Addr, service string) {
	t.Subjects = []Subject{{Addr: addr}}
	if name, ok := r.dir.ServiceAt(addr); ok {
		t.Subjects = append(t.Subjects, Subject{Service: name})
		if v := r.Service(name); v != nil {
			r.resolveService(t, v, addr.Is6())
			if len(t.Candidates) == 0 && t.Reason == "" { // a sidecar can also reach pods of the other IP family
				r.resolveService(t, v, !addr.Is6())
			}
			return
		}
	}
	pod, ok := r.dir.PodViewAt(addr)
	if !ok {
		t.Reason = "no Service or pod has this IP address"
		return
	}
	t.Subjects = append(t.Subjects, Subject{Owner: pod.Owner})
	owner, port := r.Owner(pod.Owner), t.Port
	if port == 0 {
		port = servedPort(owner, pod, service)
	}
	c := Candidate{podView: pod, owner: owner, Endpoint: Endpoint{
		Addr: netip.AddrPortFrom(addr, port), Pod: pod.Pod, State: pod.State, Node: pod.Node, Zone: pod.Zone(),
		NodeLost: pod.NodeState == nodecache.NodeLost,
	}}
	if pod.Shadowed {
		c.NotCalled = PodNotServing
	}
	if pod.State == nodecache.Absent { // readiness only governs Services
		c.State = nodecache.Serving
	}
	t.OnePod, t.Candidates = true, Candidates{c}
}

// servedPort returns the port on which a pod serves the gRPC service, or 80 if unknown.
func servedPort(o *nodecache.Owner, pod nodecache.PodView, service string) uint16 {
	if o != nil {
		for _, t := range o.Targets(service) {
			if t.Pod.UID == pod.UID {
				return t.Addr.Port()
			}
		}
	}
	return 80
}

// resolveService resolves a Service that exists.
func (r *Resolver) resolveService(t *Target, v *nodecache.ServiceView, ipv6 bool) {
	t.Service = v.Key()
	if v.External != "" {
		t.Reason = fmt.Sprintf("Service %s is an ExternalName for %s, which sidecars do not resolve", v.Key(), v.External)
		return
	}
	if t.Port == 0 {
		t.Port = DefaultPort(v.KubeService)
	}
	if _, ok := PortOf(v.KubeService, t.Port); !ok && !v.Headless {
		var ports []string
		for _, p := range v.Ports {
			ports = append(ports, strconv.Itoa(int(p.Port)))
		}
		available := cmp.Or(strings.Join(ports, ", "), "none")
		t.Reason = fmt.Sprintf("Service %s has no TCP port %d (available ports: %s)", v.Key(), t.Port, available)
		return
	}
	t.Candidates = r.candidates(v, t.Port, v.Headless, ipv6)
	t.ClusterIP, t.view = clusterIP(v, t.Port, ipv6), v
}

// resolveHostname resolves a headless Service's pod by its DNS label, which is its hostname or its dashed IP address.
// It reports whether the pod exists.
func (r *Resolver) resolveHostname(t *Target, v *nodecache.ServiceView, label string) bool {
	port := t.Port
	if port == 0 {
		port = DefaultPort(v.KubeService)
	}
	dashes := strings.NewReplacer(".", "-", ":", "-")
	named := map[netip.Addr]bool{}
	for _, e := range v.Endpoints {
		named[e.Addr] = e.Hostname == label || e.Addr.IsValid() && dashes.Replace(e.Addr.String()) == label
	}
	cs := slices.DeleteFunc(r.candidates(v, port, true, v.IPv6), func(c Candidate) bool { return !named[c.Addr.Addr()] })
	if len(cs) == 0 {
		return false
	}
	t.Service, t.Port, t.OnePod, t.Candidates = v.Key(), port, true, cs[:1]
	return true
}

// clusterIP returns the Service's ClusterIP with the given port, preferring the given IP family.
func clusterIP(v *nodecache.ServiceView, port uint16, ipv6 bool) netip.AddrPort {
	if len(v.ClusterIPs) == 0 {
		return netip.AddrPort{}
	}
	i := slices.IndexFunc(v.ClusterIPs, func(a netip.Addr) bool { return a.Is6() == ipv6 })
	return netip.AddrPortFrom(v.ClusterIPs[max(i, 0)], port)
}

// Endpoints returns the endpoints for a sidecar's calls to the gRPC service, followed by the ClusterIP fallback. While
// the agent is down the endpoints go stale, but kube-proxy still knows the live pods. kube-proxy picks among all pods,
// so the fallback is omitted if any pod is known not to serve the service, or if it is already an endpoint.
func (t *Target) Endpoints(service string) []Endpoint {
	es := t.Candidates.Endpoints(service)
	rulesOut := func(c Candidate) bool { return c.lacks(service) || c.Addr == t.ClusterIP }
	if t.ClusterIP.IsValid() && !t.isNarrowed && !slices.ContainsFunc(t.Candidates, rulesOut) {
		fallback := AtService(t.view, t.ClusterIP)
		fallback.LastResort = true
		es = append(es, fallback)
	}
	return es
}

// Policy returns the traffic policy of the target's single pod, or of the workloads behind its Service. It may be nil.
// current is the cluster's current policy. A wait-for-ready annotation on the Service overrides the policy's value.
func (r *Resolver) Policy(t *Target, current *nodecache.Policy) *nodecache.Policy {
	var p *nodecache.Policy
	if t.OnePod && len(t.Candidates) == 1 && t.Candidates[0].owner != nil {
		p = t.Candidates[0].owner.Policy
	} else {
		p = r.ServicePolicy(t.Service, cmp.Or(current, t.KeptPolicy()))
	}
	if t.Pinned && !t.OnePod || t.keepsAffinity {
		p = p.WithAffinity(true)
	}
	if v := r.Service(t.Service); v != nil && v.WaitForReady > 0 {
		return p.WithWaitForReady(v.WaitForReady)
	}
	return p
}

// ServicePolicy returns the traffic policy of the workloads behind a Service, with the Service's session affinity. It
// may be nil. While the Service has no workloads, the settings of current apply.
func (r *Resolver) ServicePolicy(service nodecache.Name, current *nodecache.Policy) *nodecache.Policy {
	p, known := r.dir.PolicyBehind(service)
	if !known {
		p = current
	}
	v := r.Service(service)
	return p.WithAffinity(v != nil && v.ClientIP)
}

// Client is a kind of xDS client. The zero value is a sidecar without mTLS.
type Client struct {
	Proxyless bool
	TLS       TLSCaller // the mode of an mTLS sidecar; empty for all other clients
}

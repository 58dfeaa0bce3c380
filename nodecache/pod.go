package nodecache

import (
	"cmp"
	"iter"
	"net/netip"
	"slices"
	"time"
)

// PodState determines whether a pod or endpoint receives calls.
type PodState uint8

const (
	// Absent pods receive no calls. It is the zero value.
	Absent PodState = iota
	// Serving pods are Ready and not being deleted.
	Serving
	// Draining pods are being deleted but still Ready. In-flight calls finish, and new calls go to Serving pods.
	Draining
	// OnNotReadyNode pods are not Ready only because their node is NotReady, although it is still reachable. They
	// receive calls if no endpoint is Serving or Draining.
	OnNotReadyNode
)

// String returns "absent", "serving", "draining" or "on a NotReady node".
func (s PodState) String() string {
	switch s {
	case Serving:
		return "serving"
	case Draining:
		return "draining"
	case OnNotReadyNode:
		return "on a NotReady node"
	}
	return "absent"
}

// Values of [Pod.Reason] for pods that may receive calls later, and for terminating and deleted pods.
const (
	ReasonNotReady    = "is not ready"
	ReasonNoAddress   = "has no address"
	ReasonTerminating = "is terminating and not ready"
	ReasonDeleted     = "has been deleted"
)

// Declared lists the gRPC services that a pod declares for a port. The agent does not query a declared port.
type Declared struct {
	Port     uint16
	Services []string // sorted
}

func (d Declared) equal(e Declared) bool {
	return d.Port == e.Port && slices.Equal(d.Services, e.Services)
}

func (d Declared) has(service string) bool {
	_, ok := slices.BinarySearch(d.Services, service)
	return ok
}

// Special values of [Common.Export].
const (
	ExportAll  = "*"
	ExportNone = "-" // cannot collide with a namespace name
)

// Common holds the fields that are usually identical for all pods of an owner. A source shares one Common between them
// to save memory. It must not be modified after a pod that uses it is passed to a [Directory].
type Common struct {
	Namespace string
	Owner     OwnerKey
	// OwnerName is the owner's display name, such as ReplicaSet/a-5d9.
	OwnerName string
	Workload  Workload
	// Host is the DNS name to call if this is a synthetic pod for an ExternalName Service. It is empty for real pods.
	Host string
	// Images holds the digests of the container images, or is empty if unknown. It can differ between pods of one
	// owner, because a tag can move between pulls.
	Images string
	// Hints are the ports that the pod marks as gRPC, sorted, one entry per port.
	Hints []GRPCPort
	// Suggested are the container ports whose names satisfy [SuggestsGRPC] but not [IsGRPCPortName].
	Suggested []uint16
	// Export lists the namespaces whose clients can call the pod's services by gRPC service name only. It is a sorted,
	// comma-separated list, [ExportAll], [ExportNone], or empty if unspecified.
	Export string
	// Declared is sorted by port, one entry per port.
	Declared []Declared
	// Locality is the topology-aware routing policy for calls to the pod.
	Locality Locality
	// Policy is the traffic policy for calls to the pod's workload, or nil.
	Policy *Policy
	// Ignored has a line for each annotation that is ignored, with the reason.
	Ignored []string
	// Upstreams lists the pod's declared dependencies in declaration order, without duplicates.
	Upstreams []Dependency
	// PlaintextPorts are the ports that accept plaintext in strict mode, sorted.
	PlaintextPorts []uint16
	// ExcludedPorts are the ports to which connections are never redirected, sorted.
	ExcludedPorts []uint16
	// IdentityPorts are the ports on which the sidecar must set the caller's identity in every request, sorted.
	IdentityPorts []uint16
	// InvalidIdentityPorts is set if an entry of that list was invalid. Any port may have been meant.
	InvalidIdentityPorts bool
	// HTTPPorts are the ports that the HTTP rules of the pod's AuthorizationPolicies name, sorted.
	HTTPPorts []uint16
	// RateLimits are the limits that the pod's sidecar enforces. Only the first one that matches a call applies.
	RateLimits []RateLimit
	// Ports are the containers' TCP ports, sorted. They are set only for pods whose sidecar supports tunnels.
	Ports []uint16
	// ServiceAccount is set only for mTLS pods.
	ServiceAccount string
	// Origin is the workload that created the pod, as KIND/NAME. Unlike Workload, it does not follow the pod's owner. It
	// is set only for mTLS pods.
	Origin string
	// PossibleOrigins are other workloads that may have created an mTLS pod. The kind is "*" where it is unknown.
	PossibleOrigins []string
	// Adopter is the workload that controls an mTLS pod without having created it, as KIND/NAME, or empty.
	Adopter string
}

// Pod is the directory's representation of a Kubernetes pod. It must not be modified after it is passed to a
// [Directory]. Strings that many pods share should be interned.
type Pod struct {
	UID  string
	Name string
	*Common
	Node string
	Zone string
	// Created is the creationTimestamp; zero if unknown.
	Created time.Time
	// Reason explains why State is Absent. It is empty for other states.
	Reason string
	// Addr is the pod's primary address, unmapped. A pod without an address is Absent.
	Addr netip.Addr
	// More holds the additional addresses of a dual-stack pod.
	More []netip.Addr

	// The small fields are grouped to avoid padding.

	State PodState
	// HostNetwork pods have the address of their node.
	HostNetwork bool
	// CollectOff is set if the pod or its namespace has opted out of reflection queries. CollectOn is set if a
	// HostNetwork pod has opted in.
	CollectOff, CollectOn bool
	// Unready is set by the directory if the pod is Serving without being Ready, because all its Services set
	// publishNotReadyAddresses. The agent does not query such a pod.
	Unready bool
	// NodeNotReady is set if the pod's containers are ready, and it is Absent only because its node is NotReady.
	NodeNotReady bool
	// TLS is the mTLS mode, derived from the pod's sidecar, the labels of the pod and its namespace, and its policies.
	TLS TLSMode
	// AcceptsTunnels is set if the pod's sidecar supports tunnels; see [PodView.TunnelPorts].
	AcceptsTunnels bool
}

// String returns "namespace/name".
func (p *Pod) String() string { return p.Namespace + "/" + p.Name }

// Equal reports whether two pods are equal in every field. Nil and empty slices are considered equal.
func (p *Pod) Equal(q *Pod) bool {
	return p == q ||
		p.UID == q.UID &&
			p.State == q.State &&
			p.Addr == q.Addr &&
			p.Name == q.Name &&
			p.Node == q.Node &&
			p.Zone == q.Zone &&
			p.Reason == q.Reason &&
			p.HostNetwork == q.HostNetwork &&
			p.CollectOff == q.CollectOff &&
			p.CollectOn == q.CollectOn &&
			p.Unready == q.Unready &&
			p.NodeNotReady == q.NodeNotReady &&
			p.TLS == q.TLS &&
			p.AcceptsTunnels == q.AcceptsTunnels &&
			p.Created.Equal(q.Created) &&
			slices.Equal(p.More, q.More) &&
			p.equalCommon(q.Common)
}

func (c *Common) equalCommon(d *Common) bool {
	return c == d ||
		c.Namespace == d.Namespace &&
			c.Owner == d.Owner &&
			c.OwnerName == d.OwnerName &&
			c.Workload == d.Workload &&
			c.Host == d.Host &&
			c.ServiceAccount == d.ServiceAccount &&
			c.Origin == d.Origin &&
			slices.Equal(c.PossibleOrigins, d.PossibleOrigins) &&
			c.Adopter == d.Adopter &&
			c.Images == d.Images &&
			c.Export == d.Export &&
			c.Locality == d.Locality &&
			slices.Equal(c.Hints, d.Hints) &&
			slices.Equal(c.Suggested, d.Suggested) &&
			slices.EqualFunc(c.Declared, d.Declared, Declared.equal) &&
			c.Policy.Equal(d.Policy) &&
			slices.Equal(c.PlaintextPorts, d.PlaintextPorts) &&
			slices.Equal(c.ExcludedPorts, d.ExcludedPorts) &&
			slices.Equal(c.IdentityPorts, d.IdentityPorts) &&
			c.InvalidIdentityPorts == d.InvalidIdentityPorts &&
			slices.Equal(c.HTTPPorts, d.HTTPPorts) &&
			slices.Equal(c.RateLimits, d.RateLimits) &&
			slices.Equal(c.Ports, d.Ports) &&
			slices.Equal(c.Ignored, d.Ignored) &&
			slices.Equal(c.Upstreams, d.Upstreams)
}

// Compare sorts pods by namespace, name and UID.
func (p *Pod) Compare(q *Pod) int {
	return cmp.Or(
		cmp.Compare(p.Namespace, q.Namespace),
		cmp.Compare(p.Name, q.Name),
		cmp.Compare(p.UID, q.UID),
	)
}

// earlier returns the earlier of two times, ignoring a zero time.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// compareAge sorts the pods of one owner by age, the oldest first.
func compareAge(p, q *Pod) int {
	return cmp.Or(p.Created.Compare(q.Created), cmp.Compare(p.UID, q.UID))
}

// isAbsent reports whether the pod receives no calls.
func (p *Pod) isAbsent() bool { return p.State == Absent || !p.Addr.IsValid() && p.Host == "" }

// isCollectDisabled reports whether no port of the pod may be queried.
func (p *Pod) isCollectDisabled() bool { return p.Unready || !p.AllowsQueries() }

// AllowsQueries reports whether the agent may query the pod once it is ready.
func (p *Pod) AllowsQueries() bool { return !p.CollectOff && (!p.HostNetwork || p.CollectOn) }

func (p *Pod) isDeclared(port uint16) bool {
	return slices.ContainsFunc(p.Declared, func(d Declared) bool { return d.Port == port })
}

// ownAddresses yields the pod's addresses, or nothing for a host-network pod.
func (p *Pod) ownAddresses() iter.Seq[netip.Addr] {
	return func(yield func(netip.Addr) bool) {
		if p.HostNetwork || !yield(p.Addr.Unmap()) {
			return
		}
		for _, a := range p.More {
			if !yield(a.Unmap()) {
				return
			}
		}
	}
}

// Dependency is a call target that a pod declares.
type Dependency struct {
	// Authority is the calls' authority, in lower case, without a trailing dot and with an optional port. It is empty
	// if calls are addressed by gRPC service name only.
	Authority string
	// Service is the gRPC service, or empty for all services known at the authority.
	Service string
}

// String returns the dependency in annotation syntax.
func (d Dependency) String() string {
	if d.Service == "" {
		return d.Authority
	}
	return d.Authority + "/" + d.Service
}

// TLSMode is a pod's mTLS mode.
type TLSMode uint8

const (
	// TLSDisabled pods have no mTLS sidecar. It is the zero value.
	TLSDisabled TLSMode = iota
	// TLSPermissive pods use mTLS with pods that support it, and plaintext with others.
	TLSPermissive
	// TLSStrict pods neither make nor accept plaintext calls.
	TLSStrict
	// TLSProtected pods are labeled permissive, but have an enforced AuthorizationPolicy. They make calls like permissive
	// pods, and accept connections like strict pods, because plaintext would bypass the policy.
	TLSProtected
)

// String returns the label that selects the mode: "disabled", "permissive" or "strict".
func (m TLSMode) String() string {
	return [...]string{
		TLSDisabled:   "disabled",
		TLSPermissive: "permissive",
		TLSStrict:     "strict",
		TLSProtected:  "permissive",
	}[m]
}

// RequiresTLS reports whether the pod is strict for inbound connections.
func (p *Pod) RequiresTLS() bool { return p.TLS == TLSStrict || p.TLS == TLSProtected }

// RefusesPlaintext reports whether other pods can reach the port only over mTLS.
func (p *Pod) RefusesPlaintext(port uint16) bool {
	return p.RequiresTLS() && !slices.Contains(p.PlaintextPorts, port)
}

package nodecache

import (
	"cmp"
	"iter"
	"net/netip"
	"slices"
	"time"
)

// PodState says whether a pod or an endpoint gets calls.
type PodState uint8

const (
	// Absent pods get no calls. It is the zero value.
	Absent PodState = iota
	// Serving pods are Ready and not being deleted.
	Serving
	// Draining pods are being deleted and still Ready. Calls in progress finish, new calls go
	// to Serving pods.
	Draining
	// OnNotReadyNode pods are not Ready for the reason alone that Kubernetes calls their node
	// NotReady, and the node answers. They get calls if no endpoint is Serving or Draining.
	OnNotReadyNode
)

// String is absent, serving, draining or on a NotReady node.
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

// Why a pod is Absent, of pods that may get calls later and of deleted pods. These are
// values of [Pod.Reason].
const (
	ReasonNotReady  = "is not ready"
	ReasonNoAddress = "has no address"
	ReasonDeleted   = "has been deleted"
)

// Declared are the services that a pod declares for a port. The agent does not query the port.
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

// Values of [Common.Export] that are no list of namespaces.
const (
	ExportAll  = "*"
	ExportNone = "-" // not a valid name of a namespace
)

// Common is what the pods of one owner mostly have in common. A source shares one Common
// between them, since there are many pods. It is immutable once a [Directory] has a pod with
// it.
type Common struct {
	Namespace string
	Owner     OwnerKey
	// OwnerName is the owner's display name, as ReplicaSet/a-5d9.
	OwnerName string
	Workload  Workload
	// Host is the DNS name to which calls go if the pod stands for an ExternalName Service;
	// empty for every real pod.
	Host string
	// Images are the digests of the containers' images; empty if unknown. They can differ
	// between pods of one owner, since a tag can move between two pulls.
	Images string
	// Hints are the ports that the pod marks as gRPC, sorted, one entry per port.
	Hints []GRPCPort
	// Export names the namespaces whose clients can call the pod's services by the service
	// name alone: a sorted list with commas, [ExportAll] or [ExportNone]; empty if the pod
	// does not say.
	Export string
	// Declared is sorted by port, one entry per port.
	Declared []Declared
	// Locality is the order in which the pod asks to be called.
	Locality Locality
	// Policy is what the pod asks of calls to its workload; nil: nothing.
	Policy *Policy
	// Ignored has a line for each annotation that is ignored, with the reason.
	Ignored []string
	// Upstreams are the dependencies that the pod declares, each once, in its order.
	Upstreams []Dependency
	// PlaintextPorts are the ports that accept plaintext in strict mode, sorted.
	PlaintextPorts []uint16
	// ServiceAccount is empty for a pod without TLS.
	ServiceAccount string
}

// Pod is a pod. It is immutable once it was given to a [Directory]. Strings that many pods
// share should be interned.
type Pod struct {
	UID  string
	Name string
	*Common
	Node string
	Zone string
	// Created is the creationTimestamp; zero if unknown.
	Created time.Time
	// Reason is why the state is Absent; empty for other states.
	Reason string
	// Addr is the pod's primary address, unmapped. A pod without an address is Absent.
	Addr netip.Addr
	// More are the further addresses of a dual-stack pod.
	More []netip.Addr

	// The small fields are side by side to save memory: there are many pods.

	State PodState
	// HostNetwork pods have the address of their node.
	HostNetwork bool
	// CollectOff is set if the pod or its namespace has opted out of reflection queries,
	// CollectOn if a HostNetwork pod has opted in.
	CollectOff, CollectOn bool
	// Unready is set by the directory for a pod that is Serving without being Ready, since
	// all its Services publish such pods. The agent does not query it.
	Unready bool
	// NodeNotReady is set for a pod that is Absent for the reason alone that Kubernetes calls its
	// node NotReady: its containers are ready.
	NodeNotReady bool
	// TLS follows from the pod's sidecar, its label and that of its namespace.
	TLS TLSMode
}

// String is namespace/name.
func (p *Pod) String() string { return p.Namespace + "/" + p.Name }

// Equal reports whether two pods are the same in every field. A nil and an empty slice are
// the same.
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
			c.Images == d.Images &&
			c.Export == d.Export &&
			c.Locality == d.Locality &&
			slices.Equal(c.Hints, d.Hints) &&
			slices.EqualFunc(c.Declared, d.Declared, Declared.equal) &&
			c.Policy.Equal(d.Policy) &&
			slices.Equal(c.PlaintextPorts, d.PlaintextPorts) &&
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

// earlier returns the earlier time. A zero time is unknown.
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

// isAbsent reports whether the pod gets no calls.
func (p *Pod) isAbsent() bool { return p.State == Absent || !p.Addr.IsValid() && p.Host == "" }

// isCollectDisabled reports whether no port of the pod may be queried.
func (p *Pod) isCollectDisabled() bool {
	return p.CollectOff || p.Unready || p.HostNetwork && !p.CollectOn
}

func (p *Pod) isDeclared(port uint16) bool {
	return slices.ContainsFunc(p.Declared, func(d Declared) bool { return d.Port == port })
}

// ownAddresses yields the addresses that belong to the pod and not to its node.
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

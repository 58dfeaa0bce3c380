// Package podrecord converts Kubernetes objects into what the agent keeps of them.
//
//	pod (protobuf) ──▶ podFields ──▶ template, one for each owner ──▶ Pod
//	Service, EndpointSlice, Namespace, HTTPRoute, ... ──────────────▶ Kept
//
// There are many pods, so a [Pod] is small: two hundred bytes. [Codecs] let
// client-go decode pods without allocating a v1.Pod.
package podrecord

import (
	"net/netip"
	"strings"
	"unique"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/nodecache"
)

// Why a pod is absent: the values of nodecache.Pod.Reason.
const (
	ReasonSucceeded   = "has finished"
	ReasonFailed      = "has failed"
	ReasonNoAddress   = nodecache.ReasonNoAddress
	ReasonNotReady    = nodecache.ReasonNotReady
	ReasonTerminating = "is terminating and not ready"
)

// Pod is what is kept of one pod. It is immutable.
type Pod struct {
	nodecache.Pod
	template *template // Pod.Common is a part of it
	// location keeps the interned strings of Pod shared: package unique forgets a
	// value without a handle.
	location unique.Handle[location]
}

// location is the same for the pods of one node. Only the pod of an agent has its
// own, with its annotation: other pods have no room for that.
type location struct {
	node string
	Topology
	peer string
}

// Topology is the zone and the region of a node.
type Topology struct{ Zone, Region string }

// TopologyOf returns the topology by the labels of a Node.
func TopologyOf(labels map[string]string) Topology {
	return Topology{labels[zoneLabel], labels[regionLabel]}
}

// Convert makes the record of a pod. The record does not refer to the pod. A pod gets
// traffic by the rules of the Kubernetes EndpointSlice controller, and a
// terminating pod that is still Ready is Draining.
func Convert(pod *corev1.Pod) *Pod {
	raw, err := pod.Marshal()
	if err == nil {
		var p *Decoded
		if p, err = decodePod(raw); err == nil {
			return p.Object.(*Pod)
		}
	}
	panic(err) // a v1.Pod can always be encoded
}

// newPod copies the UID and the name.
func newPod(t *template, at unique.Handle[location], uid, name string) *Pod {
	r := &Pod{template: t, location: at}
	var both strings.Builder // one allocation
	both.Grow(len(uid) + len(name))
	both.WriteString(uid)
	both.WriteString(name)
	r.UID, r.Name = both.String()[:len(uid)], both.String()[len(uid):]
	r.Common = &t.Common
	r.Node, r.Zone = at.Value().node, at.Value().Zone
	r.CollectOff, r.CollectOn, r.TLS = t.collectOff, t.collectOn, t.tlsMode(Namespace{})
	return r
}

// Notes says, a line each, which annotations of the pod are ignored and why.
func (r *Pod) Notes() []string { return r.Ignored }

// Topology returns the zone and the region of the pod's node. Both can be empty.
func (r *Pod) Topology() Topology { return r.location.Value().Topology }

// Peer returns the annotation by which an agent's pod names its address and key.
func (r *Pod) Peer() string { return r.location.Value().peer }

// SetNode adds the labels of the pod's node, where the pod does not have them. It must
// be called before the record is used.
func (r *Pod) SetNode(node Topology) {
	at := r.location.Value()
	if at.Zone != "" && at.Zone != node.Zone {
		return
	}
	at.Zone = node.Zone
	if at.Region == "" {
		at.Region = node.Region
	}
	r.location, r.Zone = unique.Make(at), at.Zone
}

// InNamespace returns the record with the settings of its namespace.
func (r *Pod) InNamespace(ns Namespace) *Pod {
	collectOff, tls := ns.CollectOff || r.template.collectOff, r.template.tlsMode(ns)
	if collectOff == r.CollectOff && tls == r.TLS {
		return r
	}
	out := *r
	out.CollectOff, out.TLS = collectOff, tls
	return &out
}

// IsEqual reports whether two records are the same in every field, and stay so whatever their
// namespace says later.
func (r *Pod) IsEqual(o *Pod) bool {
	return r.template == o.template && r.location == o.location && r.Equal(&o.Pod)
}

// Key implements [Object].
func (r *Pod) Key() nodecache.Name { return nodecache.Name{Namespace: r.Namespace, Name: r.Name} }

// ObjectUID implements [Object].
func (r *Pod) ObjectUID() string { return r.UID }

// GetObjectMeta implements [Object].
func (r *Pod) GetObjectMeta() metav1.Object { return objectMeta(r.Key()) }

// OwnsAddress reports whether an address can belong to the pod alone. The address of a pod that
// has ended may be another pod's already, and many pods share that of the host.
func (r *Pod) OwnsAddress() bool {
	return r.Addr.IsValid() && !r.HostNetwork &&
		(r.State == nodecache.Serving || r.State == nodecache.Absent && r.Reason == ReasonNotReady)
}

func parseAddr(s string) (netip.Addr, bool) {
	a, err := netip.ParseAddr(s)
	if err != nil || a.IsUnspecified() {
		return netip.Addr{}, false
	}
	return a.Unmap().WithZone(""), true
}

// Package podrecord converts Kubernetes objects into the compact forms that the agent caches.
//
//	pod (protobuf) ──▶ podFields ──▶ template, one for each owner ──▶ Pod
//	Service, EndpointSlice, Namespace, HTTPRoute, ... ──────────────▶ Kept
//
// Pods are numerous, so a [Pod] takes only about 200 bytes. [Codecs] lets client-go decode pods without allocating a
// v1.Pod.
package podrecord

import (
	"net/netip"
	"slices"
	"strings"
	"unique"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Values of nodecache.Pod.Reason, which explain why a pod is absent.
const (
	ReasonSucceeded   = "has finished"
	ReasonFailed      = "has failed"
	ReasonNoAddress   = nodecache.ReasonNoAddress
	ReasonNotReady    = nodecache.ReasonNotReady
	ReasonTerminating = nodecache.ReasonTerminating
)

// HasFinished reports whether all of a pod's containers have exited for good.
func HasFinished(p *nodecache.Pod) bool {
	return p.Reason == ReasonSucceeded || p.Reason == ReasonFailed
}

// Pod is the cached form of a pod. It is immutable.
type Pod struct {
	nodecache.Pod
	template *template // Pod.Common points into it
	// location keeps the pod's interned strings alive. Package unique drops a value once no handle to it remains.
	location unique.Handle[location]
}

// location is shared by the pods on one node. Only an agent's pod has its own, which holds the peer annotation so that
// other pods need no field for it.
type location struct {
	node string
	Topology
	peer string
}

// Topology is the zone and the region of a node.
type Topology struct{ Zone, Region string }

// TopologyOf returns the topology from a Node's labels.
func TopologyOf(labels map[string]string) Topology {
	return Topology{labels[zoneLabel], labels[regionLabel]}
}

// Convert returns the cached form of a pod. The result does not alias the argument. Readiness follows the rules of the
// Kubernetes EndpointSlice controller, and a terminating pod that is still Ready is Draining.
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
	r.AcceptsTunnels = t.hasTunnels
	return r
}

// Notes returns one line for each ignored annotation on the pod, with the reason.
func (r *Pod) Notes() []string { return r.Ignored }

// Topology returns the zone and the region of the pod's node. Both can be empty.
func (r *Pod) Topology() Topology { return r.location.Value().Topology }

// Peer returns the annotation that holds an agent pod's peer port and key.
func (r *Pod) Peer() string { return r.location.Value().peer }

// SetNode fills in the node's topology labels if the pod lacks them. Call it before the record is used.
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

// InNamespace returns the record with the settings and the policies of its namespace.
func (r *Pod) InNamespace(ns Namespace, policies authz.Rules) *Pod {
	collectOff := ns.CollectOff || r.template.collectOff
	tls := r.template.tlsMode(ns)
	var own authz.Rules
	if tls != nodecache.TLSDisabled {
		own = policies.OfPod(&r.Pod)
	}
	if tls == nodecache.TLSPermissive && own.AreEnforced() {
		tls = nodecache.TLSProtected
	}
	httpPorts := own.HTTPPorts()
	if collectOff == r.CollectOff && tls == r.TLS && slices.Equal(httpPorts, r.HTTPPorts) {
		return r
	}
	out := *r
	out.CollectOff = collectOff
	out.TLS = tls
	out.Common = &r.template.Common
	if len(httpPorts) > 0 {
		out.Common = new(r.template.Common)
		out.HTTPPorts = httpPorts
	}
	return &out
}

// IsAgent reports whether the pod is labeled as an agent.
func (r *Pod) IsAgent() bool { return r.template.isAgent }

// IsEqual reports whether two records are equal in every field, and remain equal under any namespace settings.
func (r *Pod) IsEqual(o *Pod) bool {
	return r.template == o.template && r.location == o.location && r.Equal(&o.Pod)
}

// Key implements [Object].
func (r *Pod) Key() nodecache.Name { return nodecache.Name{Namespace: r.Namespace, Name: r.Name} }

// ObjectUID implements [Object].
func (r *Pod) ObjectUID() string { return r.UID }

// GetObjectMeta implements [Object].
func (r *Pod) GetObjectMeta() metav1.Object { return objectMeta(r.Key()) }

// OwnsAddress reports whether the pod has exclusive use of its address. A finished pod's address may already be
// reassigned, and host-network pods share the node's address.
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

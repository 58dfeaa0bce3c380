package podrecord

import (
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Object is what is kept of a Kubernetes object: a [*Pod] or a [*Kept].
type Object interface {
	metav1.ObjectMetaAccessor // namespace and name alone: client-go stores objects by them
	Key() nodecache.Name
	ObjectUID() string
}

// Kept is what is kept of an object that is not a pod.
type Kept struct {
	nodecache.Name
	UID string
	// Value is a *nodecache.KubeService, a *nodecache.EndpointSlice, a *gateway.Object,
	// an *authz.Policy or a [Namespace].
	Value any
}

// Namespace is what is kept of a namespace. Its key has no namespace, which that of each
// other object has.
type Namespace struct {
	CollectOff bool // pods of the namespace must not be queried by reflection
	Strict     bool // pods with TLS and without a label of their own are in strict mode
}

// Key implements [Object].
func (k *Kept) Key() nodecache.Name { return k.Name }

// ObjectUID implements [Object].
func (k *Kept) ObjectUID() string { return k.UID }

// GetObjectMeta implements [Object].
func (k *Kept) GetObjectMeta() metav1.Object { return objectMeta(k.Name) }

func objectMeta(n nodecache.Name) metav1.Object {
	return &metav1.ObjectMeta{Namespace: n.Namespace, Name: n.Name}
}

// Reduce returns what is kept of an object that client-go has decoded, or nil if
// nothing is.
func Reduce(o any) Object {
	switch o := o.(type) {
	case *Decoded:
		return o.Object
	case *corev1.Pod:
		return Convert(o)
	case *corev1.Namespace:
		return &Kept{nodecache.Name{Name: o.Name}, string(o.UID), ConvertNamespace(o)}
	case *corev1.Service:
		s := ConvertService(o)
		return &Kept{s.Key(), s.UID, s}
	case *discoveryv1.EndpointSlice:
		s := ConvertEndpointSlice(o)
		return &Kept{s.Key(), s.UID, s}
	case Object:
		return o
	}
	return nil
}

// ConvertNamespace returns what is kept of a namespace.
func ConvertNamespace(ns *corev1.Namespace) Namespace {
	return Namespace{CollectOff: ns.Annotations[annotations.Collect] == "false", Strict: ns.Labels[mtls.Label] == mtls.Strict}
}

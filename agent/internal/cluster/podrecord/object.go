package podrecord

import (
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/dataplane/wellknown"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Object is the cached form of a Kubernetes object: a [*Pod] or a [*Kept].
type Object interface {
	metav1.ObjectMetaAccessor // only namespace and name, which client-go uses as the key
	Key() nodecache.Name
	ObjectUID() string
}

// Kept is the cached form of any object other than a pod.
type Kept struct {
	nodecache.Name
	UID string
	// Value is a *nodecache.KubeService, a *nodecache.EndpointSlice, a *gateway.Object,
	// an *authz.Policy or a [Namespace].
	Value any
}

// Namespace is the cached form of a namespace. Unlike other objects, its key has an empty namespace.
type Namespace struct {
	CollectOff bool // pods in the namespace must not be queried by reflection
	Strict     bool // mTLS pods without their own label are in strict mode
	// TLS and Inject are the values of the labels, which decide what new pods get.
	TLS, Inject string
	// Ignored explains which labels and annotations of the namespace have no effect, or is empty.
	Ignored string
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

// Reduce returns the cached form of an object decoded by client-go, or nil for an unsupported type.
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

// ConvertNamespace returns the cached form of a namespace.
func ConvertNamespace(ns *corev1.Namespace) Namespace {
	return Namespace{
		CollectOff: ns.Annotations[annotations.Collect] == "false",
		Strict:     ns.Labels[mtls.Label] == mtls.Strict,
		TLS:        ns.Labels[mtls.Label],
		Inject:     ns.Labels[wellknown.InjectLabel],
		Ignored:    annotations.Join(annotations.CheckKeys(annotations.OnNamespace, &ns.ObjectMeta)),
	}
}

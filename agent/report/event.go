package report

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Event reasons. Tools match on these values, so they must not change.
const (
	// ReasonClaimed means that the workload serves a service that another workload already provides, and that a client
	// calls by its name.
	ReasonClaimed = "ServiceClaimed"
	// ReasonDropped and ReasonAdded mean that a revision removed or added services compared with the previous revision.
	ReasonDropped = "ServicesDropped"
	ReasonAdded   = "ServicesAdded"
	// ReasonCalledMethodsDropped means that a revision removed methods that other workloads still call.
	ReasonCalledMethodsDropped = "CalledMethodsDropped"
	// ReasonWireIncompatible means that a revision changed the encoding of methods that other workloads still call.
	ReasonWireIncompatible = "WireIncompatible"
	// ReasonIgnored means that a label or annotation of an owner's pods, a Service, a namespace or a route has no effect.
	ReasonIgnored = "AnnotationIgnored"
	// ReasonRejected means that a pod's sidecar or proxyless gRPC client rejected an xDS response.
	ReasonRejected = "ConfigurationRejected"
	// ReasonNotAccepted means that a parent did not accept a route. ReasonUnresolved means that a route has backends
	// that cannot be called.
	ReasonNotAccepted = "RouteNotAccepted"
	ReasonUnresolved  = "RefsNotResolved"
	// ReasonNodeLost and ReasonNodeBack mean that agents on other nodes agree that a node is unreachable, or has
	// recovered.
	ReasonNodeLost = "NodeLost"
	ReasonNodeBack = "NodeBack"
	// ReasonEndpointsKept means that a node is NotReady in Kubernetes but reachable from other nodes.
	ReasonEndpointsKept = "EndpointsKept"
	// ReasonNotRedirected means that redirection is enabled but does not work for the pod.
	ReasonNotRedirected = "NotRedirected"
	// ReasonStrictNotEnforced means that the pod is in strict mode but its node cannot block plaintext.
	ReasonStrictNotEnforced = "StrictModeNotEnforced"
	// ReasonStrictPodHeld means that a new strict pod is blocked from starting because its node cannot enforce strict
	// mode.
	ReasonStrictPodHeld = "StrictPodHeld"
	// ReasonTunnelNotClosed means that the agent failed to close a tunnel that the pod no longer allows.
	ReasonTunnelNotClosed = "TunnelNotClosed"
	// ReasonHTTP2Detected means that an unmarked port of the Service is load-balanced for a workload that spoke HTTP/2 to it.
	ReasonHTTP2Detected = "HTTP2Detected"
)

// maxEventText limits the variable part of a message, in bytes. The API server limits the message of an
// events.k8s.io/v1 Event to 1024 bytes.
const maxEventText = 700

// maxEventMessage limits a whole message, leaving room for the truncation marker.
const maxEventMessage = 1000

// Event is a Kubernetes Event about an object.
type Event struct {
	Object  corev1.ObjectReference
	Warning bool
	// Own is set if only this agent knows about the Event. The agent then writes it even if it is not the leader.
	Own    bool
	Reason string
	// Message must be identical on every agent, so it contains no times, counts or agent names.
	Message string
	// At is the time of an occurrence that may soon recur, and zero otherwise. Identical Events from different minutes
	// are written separately. At must be nearly the same on every agent.
	At time.Time
}

// versions maps built-in controller kinds to their API versions. For other controllers only the kind is known, which is
// enough for an Event.
var versions = map[string]string{
	"Pod": "v1", "ReplicationController": "v1", "Job": "batch/v1",
	"ReplicaSet": "apps/v1", "StatefulSet": "apps/v1", "DaemonSet": "apps/v1",
}

// objectOf returns the controller from the ownerReferences of the owner's pods. For a Deployment this is the revision's
// ReplicaSet, as the Deployment itself may have been deleted.
func objectOf(o *nodecache.Owner) corev1.ObjectReference {
	kind, name, _ := strings.Cut(o.Name, "/")
	return corev1.ObjectReference{
		APIVersion: versions[kind], Kind: kind, Namespace: o.Workload.Namespace, Name: name, UID: types.UID(o.Key.UID),
	}
}

// Ignored returns the Event for an object with labels or annotations that have no effect.
func Ignored(object corev1.ObjectReference, message string) Event {
	return Event{Object: object, Warning: true, Reason: ReasonIgnored, Message: format.Truncate(message, maxEventMessage)}
}

// Rejected returns the Event for a pod whose xDS client rejected resources of the given kind.
func Rejected(pod *nodecache.Pod, kind, text string) Event {
	return PodWarning(pod, ReasonRejected,
		fmt.Sprintf("The pod's xDS client rejected a response of type %s and kept its previous configuration: %s",
			kind, format.Truncate(text, maxEventText)))
}

// PodWarning returns a warning Event for a pod. Only the agent on the pod's node knows about it.
func PodWarning(pod *nodecache.Pod, reason, message string) Event {
	return Event{
		Object:  corev1.ObjectReference{APIVersion: "v1", Kind: "Pod", Namespace: pod.Namespace, Name: pod.Name, UID: types.UID(pod.UID)},
		Warning: true, Own: true, Reason: reason, Message: format.Truncate(message, maxEventMessage),
	}
}

// NodeLost returns the Event for a node that is unreachable from other nodes.
func NodeLost(node string, at time.Time) Event {
	return nodeEvent(node, at, true, ReasonNodeLost,
		"Node is unreachable from other nodes; calls are routed to endpoints on other nodes where possible")
}

// NodeBack returns the Event for a node that is reachable again.
func NodeBack(node string, at time.Time) Event {
	return nodeEvent(node, at, false, ReasonNodeBack, "Node is reachable again; its endpoints receive calls")
}

// EndpointsKept returns the Event for a node that is NotReady in Kubernetes but still reachable.
func EndpointsKept(node string, at time.Time) Event {
	return nodeEvent(node, at, true, ReasonEndpointsKept,
		"Node is NotReady but reachable from other nodes; "+
			"its endpoints still receive calls for Services that have no other endpoints")
}

// nodeEvent returns an Event for a node. Like the kubelet, it uses the node's name as the UID: agents lack RBAC
// permission to read nodes, and kubectl describe matches either form.
func nodeEvent(node string, at time.Time, warning bool, reason, message string) Event {
	return Event{
		Object:  corev1.ObjectReference{APIVersion: "v1", Kind: "Node", Name: node, UID: types.UID(node)},
		Warning: warning, Reason: reason, Message: message, At: at,
	}
}

func list(names []string) string {
	text := ""
	for i, name := range names {
		if len(text)+len(name) > maxEventText {
			return fmt.Sprintf("%s and %d more", text, len(names)-i)
		}
		if i > 0 {
			text += ", "
		}
		text += name
	}
	return text
}

// eventName derives an Event's object name from its content and, if the Event has a time, from the minute.
func eventName(e *Event) string {
	object := &e.Object
	content := []string{object.Kind, object.Name, string(object.UID), e.Reason, e.Message}
	if !e.At.IsZero() {
		content = append(content, e.At.UTC().Format("2006-01-02T15:04"))
	}
	sum := sha256.Sum256([]byte(strings.Join(content, "\x00")))
	// A name is a DNS subdomain of at most 253 bytes.
	name := object.Name
	if len(name) > 200 {
		name = strings.TrimRight(name[:200], "-.")
	}
	return fmt.Sprintf("%s.%x", name, sum[:8])
}

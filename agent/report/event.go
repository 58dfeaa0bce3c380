package report

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/fingerpost/fingerpost/nodecache"
)

// The reasons of Events. Programs tell Events apart by them, so they never change.
const (
	// ReasonClaimed: the workload is a conflicting provider; another workload provides the
	// service.
	ReasonClaimed = "ServiceClaimed"
	// ReasonDropped and ReasonAdded: a revision serves fewer, or more, services than the
	// previous one.
	ReasonDropped = "ServicesDropped"
	ReasonAdded   = "ServicesAdded"
	// ReasonCalledMethodsDropped: a revision does not serve methods of the previous one that
	// other workloads still call.
	ReasonCalledMethodsDropped = "CalledMethodsDropped"
	// ReasonIgnored: an annotation of an owner's pods is invalid.
	ReasonIgnored = "AnnotationIgnored"
	// ReasonRejected: the sidecar or gRPC client of a pod rejected a response.
	ReasonRejected = "ConfigurationRejected"
	// ReasonNotAccepted and ReasonUnresolved: a route is not served under a parent, or has
	// backends that cannot be called.
	ReasonNotAccepted = "RouteNotAccepted"
	ReasonUnresolved  = "RefsNotResolved"
	// ReasonNodeLost and ReasonNodeBack: the agents of other nodes agree that a node does not
	// answer, or answers again.
	ReasonNodeLost = "NodeLost"
	ReasonNodeBack = "NodeBack"
	// ReasonEndpointsKept: Kubernetes calls a node NotReady, and it answers the agents of other
	// nodes.
	ReasonEndpointsKept = "EndpointsKept"
	// ReasonNotRedirected: redirection is enabled, but does not work for the pod.
	ReasonNotRedirected = "NotRedirected"
	// ReasonStrictNotEnforced: the pod is strict, but its node cannot block plaintext.
	ReasonStrictNotEnforced = "StrictModeNotEnforced"
	// ReasonStrictPodHeld: a new strict pod is kept from starting, because its node cannot enforce strict mode.
	ReasonStrictPodHeld = "StrictPodHeld"
)

// maxEventText bounds the variable part of a message, in bytes. The API server bounds the
// message of an events.k8s.io/v1 Event to 1024.
const maxEventText = 700

// maxEventMessage bounds a whole message, and leaves room for the mark of a truncation.
const maxEventMessage = 1000

// Event is a Kubernetes Event about an object.
type Event struct {
	Object  corev1.ObjectReference
	Warning bool
	// Own is set if this agent alone knows of the Event, and writes it without being elected.
	Own    bool
	Reason string
	// Message is the same on every agent: it has no time, no count and no name of an agent.
	Message string
	// At is when it happened, of what may happen again soon: equal Events of different minutes are
	// then written each. It is nearly the same on every agent. Else it is zero.
	At time.Time
}

// versions are the API versions of Kubernetes' own controllers. Of others only the kind is
// known, which is enough for an Event.
var versions = map[string]string{
	"Pod": "v1", "ReplicationController": "v1", "Job": "batch/v1",
	"ReplicaSet": "apps/v1", "StatefulSet": "apps/v1", "DaemonSet": "apps/v1",
}

// objectOf returns the controller in the ownerReferences of the owner's pods: for a
// Deployment the ReplicaSet of the revision. Its Deployment may have been deleted.
func objectOf(o *nodecache.Owner) corev1.ObjectReference {
	kind, name, _ := strings.Cut(o.Name, "/")
	return corev1.ObjectReference{
		APIVersion: versions[kind], Kind: kind, Namespace: o.Workload.Namespace, Name: name, UID: types.UID(o.Key.UID),
	}
}

// Rejected returns the Event of a pod whose client rejected resources of a type.
func Rejected(pod *nodecache.Pod, kind, text string) Event {
	return PodWarning(pod, ReasonRejected,
		fmt.Sprintf("the pod's client rejected a response of type %s and keeps what it accepted before: %s", kind, truncate(text, maxEventText)))
}

// PodWarning returns a warning about a pod that only the agent of the pod's node knows of.
func PodWarning(pod *nodecache.Pod, reason, message string) Event {
	return Event{
		Object:  corev1.ObjectReference{APIVersion: "v1", Kind: "Pod", Namespace: pod.Namespace, Name: pod.Name, UID: types.UID(pod.UID)},
		Warning: true, Own: true, Reason: reason, Message: truncate(message, maxEventMessage),
	}
}

// NodeLost returns the Event of a node that does not answer the agents of other nodes.
func NodeLost(node string, at time.Time) Event {
	return nodeEvent(node, at, true, ReasonNodeLost, "agents of other nodes agree that the node does not answer: calls go to endpoints on other nodes, where there are any")
}

// NodeBack returns the Event of a node that was lost and answers again.
func NodeBack(node string, at time.Time) Event {
	return nodeEvent(node, at, false, ReasonNodeBack, "the node answers the agents of other nodes again, and its endpoints get calls")
}

// EndpointsKept returns the Event of a node that answers though Kubernetes calls it NotReady.
func EndpointsKept(node string, at time.Time) Event {
	return nodeEvent(node, at, true, ReasonEndpointsKept, "Kubernetes calls the node NotReady, and it answers the agents of other nodes: its endpoints get the calls of Services that have no other")
}

// nodeEvent returns an Event about a node. Like the kubelet's, it has the node's name as UID: an
// agent has no right to read the node, and kubectl describe finds both.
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

// eventName returns the name of an Event in the API, which is the same for the same content in the
// same minute, if the Event has a time.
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

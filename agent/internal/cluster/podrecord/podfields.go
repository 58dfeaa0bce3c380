package podrecord

import (
	"cmp"
	"math"
	"net/netip"
	"strings"
	"time"
	"unique"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// Labels that identify a pod's revision; see nodecache.OwnerKey. Argo Rollouts uses its own label to name
	// ReplicaSets.
	templateHashLabel = "pod-template-hash"
	revisionHashLabel = "controller-revision-hash"
	rolloutsHashLabel = "rollouts-pod-template-hash"
	// All Kubernetes versions set this label on a Job's pods.
	jobNameLabel = "job-name"

	// The API server copies these labels from the node to the pod (PodTopologyLabels, enabled by default in Kubernetes
	// 1.35 or later).
	zoneLabel   = "topology.kubernetes.io/zone"
	regionLabel = "topology.kubernetes.io/region"

	// The agents of all releases have this label.
	nameLabel, agentName = "app.kubernetes.io/name", "fingerpost"

	// maxPorts is how many container ports are read per pod.
	maxPorts = annotations.MaxPorts
)

// podFields holds the pod fields that the agent uses. Its strings alias the message buffer, which is reused, so they
// must be copied to be retained.
type podFields struct {
	namespace, name, uid, version            string
	generateName, jobName                    string
	created                                  time.Time
	deleted                                  bool
	templateHash, revisionHash, rolloutsHash string
	Topology
	annotations annotations.Values
	keyErrors   annotations.KeyErrors
	peer        string
	// initialEventsEnd is the annotation of the bookmark that ends a streamed list.
	initialEventsEnd string
	hasController    bool
	controller       struct{ kind, name, uid string }

	node              string
	hostNetwork       bool
	phase, ip         string
	ips               []string
	hasReadyCondition bool
	ready             bool
	readyReason       string
	containersReady   bool
	readinessGates    []string // types of the gates whose condition is not True
	images            []string // each container's image ID; empty until the container has started

	// Ports with a gRPC name, ports whose name only suggests gRPC, and ports of gRPC probes.
	namedPorts, suggestedPorts, probedPorts []int32
	// tcpPorts[:tcpPortCount] are the TCP ports. An array saves an allocation per pod.
	tcpPorts     [maxPorts]uint16
	tcpPortCount int

	hasAgentLabel bool

	tlsLabel       string
	hasTLSPort     bool
	hasTunnelPort  bool
	serviceAccount string
}

func (f *podFields) setLabel(key, value string) {
	f.keyErrors.Add(annotations.OnPod, annotations.Label, key, value)
	switch key {
	case templateHashLabel:
		f.templateHash = value
	case revisionHashLabel:
		f.revisionHash = value
	case rolloutsHashLabel:
		f.rolloutsHash = value
	case jobNameLabel:
		f.jobName = value
	case zoneLabel:
		f.Zone = value
	case regionLabel:
		f.Region = value
	case mtls.Label:
		f.tlsLabel = value
	case nameLabel:
		f.hasAgentLabel = value == agentName
	}
}

func (f *podFields) setAnnotation(key, value string) {
	f.keyErrors.Add(annotations.OnPod, annotations.Annotation, key, value)
	switch key {
	case annotations.Peer:
		f.peer = value[:min(len(value), annotations.MaxPeer)]
	case metav1.InitialEventsAnnotationKey:
		f.initialEventsEnd = value
	default:
		f.annotations.Set(key, value)
	}
}

func (f *podFields) addPort(name, protocol string, port int32) {
	f.hasTLSPort = f.hasTLSPort || port == mtls.Port && name == mtls.PortName
	f.hasTunnelPort = f.hasTunnelPort || port == redirection.TunnelPort && name == redirection.TunnelPortName
	if protocol != "" && protocol != string(corev1.ProtocolTCP) {
		return
	}
	isValid := port >= 1 && port <= math.MaxUint16
	if nodecache.IsGRPCPortName(name) {
		f.namedPorts = append(f.namedPorts, port)
	} else if isValid && nodecache.SuggestsGRPC(name) {
		f.suggestedPorts = append(f.suggestedPorts, port)
	}
	if isValid && f.tcpPortCount < maxPorts {
		f.tcpPorts[f.tcpPortCount] = uint16(port)
		f.tcpPortCount++
	}
}

// origin returns the workload that created the pod; see [authz.PodMetadata.Origin]. The results can alias f's strings.
func (f *podFields) origin() (origin string, possible []string, adopter string) {
	m := authz.PodMetadata{
		Name:         f.name,
		GenerateName: f.generateName,
		OwnerKind:    f.controller.kind,
		OwnerName:    f.controller.name,
		TemplateHash: cmp.Or(f.templateHash, f.rolloutsHash),
		RevisionHash: f.revisionHash,
		JobName:      f.jobName,
	}
	return m.Origin()
}

// record builds the cached pod, copying the strings that it retains.
func (f *podFields) record() *Pod {
	f.dropInvalidText()
	f.annotations.Shorten()
	for _, ports := range [...]*[]int32{&f.namedPorts, &f.probedPorts, &f.suggestedPorts} {
		*ports = (*ports)[:min(len(*ports), maxPorts)]
	}
	var buffer [1024]byte
	r := newPod(templates.get(f.templateKey(buffer[:0])), unique.Make(location{f.node, f.Topology, f.peer}), f.uid, f.name)
	r.Created = f.created
	r.HostNetwork = f.hostNetwork
	r.Addr, r.More = f.addresses()
	r.State, r.Reason = f.state(r.Addr.IsValid())
	r.NodeNotReady = r.Reason == ReasonNotReady && f.isNodeNotReady()
	return r
}

// addresses returns the primary address, which can be the zero Addr, and the others.
func (f *podFields) addresses() (netip.Addr, []netip.Addr) {
	if len(f.ips) == 0 {
		first, _ := parseAddr(f.ip)
		return first, nil
	}
	first, _ := parseAddr(f.ips[0])
	var more []netip.Addr
	for _, ip := range f.ips[1:] {
		if a, ok := parseAddr(ip); ok && a != first {
			more = append(more, a)
		}
	}
	return first, more
}

// state derives the pod's state, independent of the time. A terminal phase makes the pod absent immediately, and a
// deletionTimestamp takes precedence over Ready. The Unknown phase has no effect.
func (f *podFields) state(hasAddress bool) (nodecache.PodState, string) {
	switch {
	case f.phase == string(corev1.PodSucceeded):
		return nodecache.Absent, ReasonSucceeded
	case f.phase == string(corev1.PodFailed):
		return nodecache.Absent, ReasonFailed
	case f.deleted && !f.ready:
		return nodecache.Absent, ReasonTerminating
	case !hasAddress:
		return nodecache.Absent, ReasonNoAddress
	case !f.ready:
		return nodecache.Absent, ReasonNotReady
	case f.deleted:
		return nodecache.Draining, ""
	}
	return nodecache.Serving, ""
}

// isNodeNotReady reports whether a pod is not Ready only because its node is not. The node controller then sets the
// Ready condition to False and changes nothing else (MarkPodsNotReady in Kubernetes' pkg/controller/util/node), whereas
// the kubelet always sets a reason.
func (f *podFields) isNodeNotReady() bool {
	return f.hasReadyCondition && f.readyReason == "" && f.containersReady && len(f.readinessGates) == 0
}

// decodePod decodes a Pod message. The result does not alias b.
func decodePod(b []byte) (*Decoded, error) {
	var f podFields
	var err error
	f.readPod(message{rest: b, err: &err})
	if err != nil {
		return nil, err
	}
	r := f.record()
	return newDecoded(r, strings.Clone(f.version), strings.Clone(f.initialEventsEnd)), nil
}

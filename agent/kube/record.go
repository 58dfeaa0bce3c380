package kube

import (
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/cluster/startuptaint"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Annotations on pods and Services. PeerAnnotation is set on the agents' own pods.
const (
	GRPCPortAnnotation       = annotations.GRPCPort
	ServicesAnnotation       = annotations.Services
	CollectAnnotation        = annotations.Collect
	ExportAnnotation         = annotations.Export
	LocalityAnnotation       = annotations.Locality
	UpstreamsAnnotation      = annotations.Upstreams
	RetryOnAnnotation        = annotations.RetryOn
	NumRetriesAnnotation     = annotations.NumRetries
	RetryBudgetAnnotation    = annotations.RetryBudget
	MaxRequestsAnnotation    = annotations.MaxRequests
	ConnectTimeoutAnnotation = annotations.ConnectTimeout
	KeepaliveAnnotation      = annotations.Keepalive
	OutlierAnnotation        = annotations.OutlierDetection
	PeerAnnotation           = annotations.Peer
)

// Reasons why a pod's port is marked as gRPC, and why a pod is absent from the directory.
const (
	WhyAnnotation = podrecord.WhyAnnotation
	WhyPortName   = podrecord.WhyPortName
	WhyProbe      = podrecord.WhyProbe

	ReasonSucceeded   = podrecord.ReasonSucceeded
	ReasonFailed      = podrecord.ReasonFailed
	ReasonNoAddress   = podrecord.ReasonNoAddress
	ReasonNotReady    = podrecord.ReasonNotReady
	ReasonTerminating = podrecord.ReasonTerminating
)

// Record is the cached form of a pod. It is immutable.
type Record podrecord.Pod

// Notes returns one line for each ignored annotation on the pod, with the reason.
func (r *Record) Notes() []string { return r.Ignored }

// GetObjectMeta returns the namespace and the name of the pod.
func (r *Record) GetObjectMeta() metav1.Object { return (*podrecord.Pod)(r).GetObjectMeta() }

// Convert returns the cached form of a pod. The result does not alias the argument.
func Convert(pod *corev1.Pod) *Record { return (*Record)(podrecord.Convert(pod)) }

// ConvertService returns the cached form of a Service. The result does not alias the argument.
func ConvertService(s *corev1.Service) *nodecache.KubeService { return podrecord.ConvertService(s) }

// ConvertSlice returns the cached form of an EndpointSlice. The result does not alias the argument.
func ConvertSlice(s *discoveryv1.EndpointSlice) *nodecache.EndpointSlice {
	return podrecord.ConvertEndpointSlice(s)
}

// FormatPeer returns a [PeerAnnotation] value. The key may be empty.
func FormatPeer(port uint16, key string) string { return annotations.FormatPeer(port, key) }

// StartupTaint is the key of an optional taint for new nodes, which keeps pods off a node until its agent is ready.
const StartupTaint = startuptaint.Key

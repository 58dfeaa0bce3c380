package kube

import (
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/agent/internal/podrecord"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/startuptaint"
	"github.com/fingerpost/fingerpost/nodecache"
)

// The annotations of pods and Services, and that of the agents' own pods.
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

// Why a port of a pod is marked as gRPC, and why a pod is absent.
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

// Record is what is kept of one pod. It is immutable.
type Record podrecord.Pod

// Notes says, a line each, which annotations of the pod are ignored and why.
func (r *Record) Notes() []string { return r.Ignored }

// GetObjectMeta returns the namespace and the name of the pod.
func (r *Record) GetObjectMeta() metav1.Object { return (*podrecord.Pod)(r).GetObjectMeta() }

// Convert makes the record of a pod. The record does not refer to the pod.
func Convert(pod *corev1.Pod) *Record { return (*Record)(podrecord.Convert(pod)) }

// ConvertService makes the record of a Service, which does not refer to the Service.
func ConvertService(s *corev1.Service) *nodecache.KubeService { return podrecord.ConvertService(s) }

// ConvertSlice makes the record of an EndpointSlice, which does not refer to the slice.
func ConvertSlice(s *discoveryv1.EndpointSlice) *nodecache.EndpointSlice {
	return podrecord.ConvertEndpointSlice(s)
}

// ParsePeer reads a [PeerAnnotation]: a port, and the fingerprint of the server's key if it has
// one.
func ParsePeer(text string) (port uint16, key string, err error) { return annotations.ParsePeer(text) }

// FormatPeer returns the text that [ParsePeer] reads. The key can be empty.
func FormatPeer(port uint16, key string) string { return annotations.FormatPeer(port, key) }

// StartupTaint is the key of a taint with which a node can be registered, so that no pod is
// scheduled on it before its agent is ready.
const StartupTaint = startuptaint.Key

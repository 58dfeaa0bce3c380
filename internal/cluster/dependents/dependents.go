// Package dependents recognizes the pods that depend on the agents.
package dependents

import (
	"cmp"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/cluster/namecheck"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// Volume is the name of the volume that injection adds.
	Volume = "fingerpost-sockets"
	// SocketDirectory is the host directory of the ADS socket.
	SocketDirectory = "/run/fingerpost"

	agentAccount = "fingerpost"
)

// Is reports whether a pod is a client of the agents in a namespace. Finished and terminating pods are not.
func Is(p *corev1.Pod, agents string) bool {
	if isExempt(p, agents) {
		return false
	}
	return HasTLS(&p.Spec) || slices.ContainsFunc(p.Spec.Volumes, func(v corev1.Volume) bool {
		return v.Name == Volume || v.HostPath != nil && path.Clean(v.HostPath.Path) == SocketDirectory
	})
}

// NeedsController reports whether a pod uses mTLS or xDS over TLS. Both have a token that only the controller can verify.
func NeedsController(p *corev1.Pod, agents string) bool {
	if isExempt(p, agents) {
		return false
	}
	isToken := func(s corev1.VolumeProjection) bool {
		return s.ServiceAccountToken != nil && s.ServiceAccountToken.Audience == protocol.Audience
	}
	return HasTLS(&p.Spec) || slices.ContainsFunc(p.Spec.Volumes, func(v corev1.Volume) bool {
		return v.Projected != nil && slices.ContainsFunc(v.Projected.Sources, isToken)
	})
}

// isExempt reports whether a pod has finished, is terminating or is an agent.
func isExempt(p *corev1.Pod, agents string) bool {
	if p.DeletionTimestamp != nil || p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed {
		return true
	}
	return p.Namespace == agents && p.Spec.ServiceAccountName == agentAccount
}

// HasTLS reports whether a pod has a sidecar with mTLS.
func HasTLS(spec *corev1.PodSpec) bool {
	isTLS := func(p corev1.ContainerPort) bool { return p.ContainerPort == mtls.Port && p.Name == mtls.PortName }
	return slices.ContainsFunc(slices.Concat(spec.InitContainers, spec.Containers), func(c corev1.Container) bool {
		return slices.ContainsFunc(c.Ports, isTLS)
	})
}

// WorkloadName returns a name such as shop/deployment/web.
func WorkloadName(p *corev1.Pod) string {
	return p.Namespace + "/" + strings.ToLower(Workload(p).String())
}

// Workload returns the object that manages a pod.
func Workload(p *corev1.Pod) nodecache.Workload {
	w := nodecache.Workload{Namespace: p.Namespace, Kind: "Pod", Name: p.Name}
	owner := namecheck.Controller(p)
	if owner == nil || owner.Kind == "Node" {
		return w
	}
	w.Kind, w.Name = owner.Kind, owner.Name
	revision := p.Labels["pod-template-hash"]
	if hash := cmp.Or(revision, p.Labels["rollouts-pod-template-hash"]); hash != "" {
		w.Name = strings.TrimSuffix(w.Name, "-"+hash)
	}
	return format.Manager(&nodecache.Common{
		Workload: w, OwnerName: owner.Kind + "/" + owner.Name, Owner: nodecache.OwnerKey{Revision: revision},
	})
}

//go:build integration

package nodemodel_test

import (
	"cmp"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
)

const revision = "7d4b9c6f58"

// ownerName returns the name of the object that controls a workload's pods.
func ownerName(w workload) string {
	if w.kind == "Deployment" {
		return w.name + "-" + revision
	}
	return w.name
}

func namespaceObject(name string, strict bool) *corev1.Namespace {
	n := &corev1.Namespace{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Namespace"},
		ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID(name)},
	}
	if strict {
		n.Labels = map[string]string{mtls.Label: mtls.Strict}
	}
	return n
}

func podObject(p *pod) *corev1.Pod {
	o := &corev1.Pod{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"},
		ObjectMeta: podMetadata(p),
		Spec: corev1.PodSpec{NodeName: nodeName, ServiceAccountName: p.account, Containers: []corev1.Container{{
			Name:           "app",
			Ports:          []corev1.ContainerPort{{Name: "grpc", ContainerPort: grpcPort}, {ContainerPort: tcpPort}},
			ReadinessProbe: &corev1.Probe{ProbeHandler: corev1.ProbeHandler{GRPC: &corev1.GRPCAction{Port: grpcPort}}},
		}}},
		Status: corev1.PodStatus{Phase: corev1.PodPending},
	}
	if p.hasSidecar {
		o.Spec.InitContainers = []corev1.Container{{
			Name:          "sidecar",
			RestartPolicy: new(corev1.ContainerRestartPolicyAlways),
			Ports: []corev1.ContainerPort{
				{Name: mtls.PortName, ContainerPort: mtls.Port},
				{Name: redirection.TunnelPortName, ContainerPort: redirection.TunnelPort},
			},
		}}
	}
	if p.reported.IsValid() {
		podtest.Ready(p.reported.String())(o)
	}
	return o
}

// podMetadata returns the metadata that Kubernetes' controllers give a pod, with the history's changes.
func podMetadata(p *pod) metav1.ObjectMeta {
	m := metav1.ObjectMeta{
		Namespace:         p.namespace,
		Name:              p.name,
		UID:               types.UID(p.uid),
		CreationTimestamp: metav1.NewTime(p.created),
		Labels:            map[string]string{},
	}
	kind, owner := p.workload.kind, ownerName(p.workload)
	switch kind {
	case "Deployment":
		kind, m.Labels["pod-template-hash"] = "ReplicaSet", revision
	case "StatefulSet":
		m.Labels["controller-revision-hash"] = owner + "-" + revision
		m.Labels["statefulset.kubernetes.io/pod-name"] = p.name
	case "Job":
		m.Labels["job-name"] = owner
	}
	if kind != "Pod" {
		m.GenerateName = owner + "-"
	}
	if p.unlabeled {
		clear(m.Labels)
	}
	if p.adopted {
		kind, owner, m.Labels["pod-template-hash"] = "ReplicaSet", ownerName(adopter), revision
	}
	if kind != "Pod" && !p.orphaned {
		uid := types.UID(p.namespace + "-" + owner)
		m.OwnerReferences = []metav1.OwnerReference{{Kind: kind, Name: owner, UID: uid, Controller: new(true)}}
	}
	if isRetried(p) {
		m.Annotations = map[string]string{annotations.RetryOn: "unavailable"}
	}
	if p.tlsLabel != "" {
		m.Labels[mtls.Label] = p.tlsLabel
	}
	if p.terminating {
		m.DeletionTimestamp = &m.CreationTimestamp
	}
	return m
}

func policyObject(p policy) *authz.Policy {
	target := authz.Target{Kind: cmp.Or(p.target.kind, authz.KindNamespace), Name: p.target.name}
	o := authz.New(p.namespace, p.name, authz.ModeEnforce, target)
	o.UID = types.UID(p.namespace + "-" + p.name)
	if p.shadow {
		o.Spec.Mode = authz.ModeShadow
	}
	for i, r := range p.rules {
		source := authz.Source{Type: authz.TypeWorkload, Workload: &authz.Reference{Namespace: r.namespace, Name: r.workload}}
		if r.workload == "" {
			account := &authz.Reference{Namespace: cmp.Or(r.namespace, authz.Any), Name: cmp.Or(r.account, authz.Any)}
			source = authz.Source{Type: authz.TypeServiceAccount, ServiceAccount: account}
		}
		out := authz.Rule{Name: fmt.Sprint("r", i), Sources: []authz.Source{source}}
		if r.port != 0 {
			out.Ports = []int32{int32(r.port)}
		}
		if r.path != "" {
			requests := authz.Requests{Methods: []string{cmp.Or(r.verb, authz.Any)}, Paths: []string{r.path}}
			o.Spec.HTTPRules = append(o.Spec.HTTPRules, authz.HTTPRule{Name: out.Name, Sources: out.Sources, Ports: out.Ports, Requests: requests})
			continue
		}
		if r.service != "" {
			out.GRPC = []authz.GRPCService{{Service: r.service}}
		}
		if r.method != "" {
			out.GRPC[0].Methods = []string{r.method}
		}
		o.Spec.Rules = append(o.Spec.Rules, out)
	}
	return o
}

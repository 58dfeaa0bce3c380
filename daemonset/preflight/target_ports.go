package preflight

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/nodecache"
)

// selectedPorts is a Service with the TCP ports that its pods declare.
type selectedPorts struct {
	*corev1.Service
	hasPods, hasSidecars bool
	numbers              map[int32]bool
	names                map[string]int32
}

// checkTargetPorts reports the target ports that match no port of a Service's pods. It covers gRPC ports, and all ports
// of pods with sidecars.
func (c *cluster) checkTargetPorts(ctx context.Context) {
	const about = "target ports"
	services := map[string][]*selectedPorts{} // by namespace
	err := kubeclient.Each(ctx, c.Client, c.covered("/api/v1/services"), "", func(s *corev1.Service) {
		if len(s.Spec.Selector) > 0 {
			ports := &selectedPorts{Service: s, numbers: map[int32]bool{}, names: map[string]int32{}}
			services[s.Namespace] = append(services[s.Namespace], ports)
		}
	})
	if err == nil && len(services) > 0 {
		err = kubeclient.Each(ctx, c.Client, c.covered("/api/v1/pods"), "", func(p *corev1.Pod) {
			for _, s := range services[p.Namespace] {
				if !isTerminated(p) && labels.ValidatedSetSelector(s.Spec.Selector).Matches(labels.Set(p.Labels)) {
					s.add(p)
				}
			}
		})
	}
	if err != nil {
		c.add(about, Unknown, reason(err), "")
		return
	}
	for _, namespace := range slices.Sorted(maps.Keys(services)) {
		for _, s := range services[namespace] {
			for _, p := range s.Spec.Ports {
				if why := s.whyWrong(p); why != "" {
					found := fmt.Sprintf("port %d of Service %s/%s has the targetPort %s, but %s", p.Port, namespace, s.Name, &p.TargetPort, why)
					c.add(about, Note, found, "connections to this port probably fail: correct the targetPort, or declare it as a containerPort")
				}
			}
		}
	}
}

func (s *selectedPorts) add(p *corev1.Pod) {
	s.hasPods, s.hasSidecars = true, s.hasSidecars || sidecarResources(&p.Spec) != nil
	for _, c := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
		for _, port := range c.Ports {
			if c.Name != injection.Container && port.Protocol == corev1.ProtocolTCP {
				s.numbers[port.ContainerPort], s.names[port.Name] = true, port.ContainerPort
			}
		}
	}
	for _, hint := range annotations.ParsePod(p.Namespace, p.Annotations).Hints {
		if hint.Why == nodecache.WhyAnnotation {
			s.numbers[int32(hint.Port)] = true
		}
	}
}

// whyWrong returns why a port's target seems wrong, or "". Pods need not declare their ports, so a number is suspect
// only if the pods declare a port that the Service does not target.
func (s *selectedPorts) whyWrong(p corev1.ServicePort) string {
	isGRPC := nodecache.ServicePort{Name: p.Name, AppProtocol: ptr.Deref(p.AppProtocol, "")}.IsGRPC()
	if !s.hasPods || p.Protocol != corev1.ProtocolTCP || !isGRPC && !s.hasSidecars || s.numbers[s.target(p)] {
		return ""
	}
	if p.TargetPort.Type == intstr.String {
		return "its pods have no port with that name"
	}
	var unused []uint16
	for _, number := range slices.Sorted(maps.Keys(s.numbers)) {
		if !slices.ContainsFunc(s.Spec.Ports, func(p corev1.ServicePort) bool { return s.target(p) == number }) {
			unused = append(unused, uint16(number))
		}
	}
	if len(unused) == 0 {
		return ""
	}
	return "its pods declare " + describePorts(unused) + " instead"
}

// target returns the number of a port's target, or 0 for an unknown name.
func (s *selectedPorts) target(p corev1.ServicePort) int32 {
	return cmp.Or(p.TargetPort.IntVal, s.names[p.TargetPort.StrVal])
}

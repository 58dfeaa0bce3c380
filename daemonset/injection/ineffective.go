package injection

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

// ineffectiveOptions returns a message for each sidecar option that differs from its default, but that the pod does
// not get. The pod must have passed [rules]. ns is nil if unknown.
func (p *pod) ineffectiveOptions(o Options, ns *corev1.Namespace) (messages []string) {
	sidecar := corev1.Container{Image: p.image(o), Resources: p.resources(ns, o.Resources)}
	whyImage, whyResources := "an annotation overrides it", "an annotation overrides it"
	all := slices.Concat(p.Spec.InitContainers, p.Spec.Containers)
	switch i := slices.IndexFunc(all, func(c corev1.Container) bool { return c.Name == Container }); {
	case p.mode == GRPC:
		const why = "mode grpc adds no sidecar"
		sidecar, whyImage, whyResources = corev1.Container{}, why, why
	case i >= 0:
		const why = "the pod already has a sidecar; inject the original manifest instead"
		sidecar, whyImage, whyResources = all[i], why, why
	case p.hasPodResources():
		whyResources = "the pod has pod-level resources; use the annotation of the same name"
	}
	if o.Image != DefaultImage && o.Image != sidecar.Image {
		messages = append(messages, "--envoy-image has no effect: "+whyImage)
	}
	values, defaults := o.Resources.annotations(), Resources{}.annotations()
	for _, s := range sidecarResources {
		check := func(kind, key string, actual corev1.ResourceList) {
			if values[key] != defaults[key] && !resource.MustParse(values[key]).Equal(actual[s.name]) {
				messages = append(messages, fmt.Sprintf("--sidecar-%s-%s has no effect: %s", s.name, kind, whyResources))
			}
		}
		check("request", s.request, sidecar.Resources.Requests)
		check("limit", s.limit, sidecar.Resources.Limits)
	}
	return messages
}

// whyNotLimited returns why the pod's rate limits will not hold for all callers, or nil.
func (p *pod) whyNotLimited() []string {
	switch {
	case !annotations.HasRateLimits(p.Annotations):
	case !p.getsTLS() && !HasTLS(&p.Spec):
		return []string{annotations.RateLimitsNeedTLS}
	case p.tls == mtls.Permissive:
		return []string{annotations.RateLimitsNeedStrict}
	}
	return nil
}

// undeclaredIdentityPorts returns a message for each identity port that may be a Service's port instead of the pod's.
func (p *pod) undeclaredIdentityPorts() (messages []string) {
	declared := map[int32]bool{}
	for _, c := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
		for _, port := range c.Ports {
			if c.Name != Container {
				declared[port.ContainerPort] = true
			}
		}
	}
	for _, port := range annotations.ParsePod("", p.Annotations).IdentityPorts {
		if len(declared) > 0 && !declared[int32(port)] {
			messages = append(messages, fmt.Sprintf("annotation %s lists port %d, which no container declares: "+
				"list the pod's port, not the Service's", annotations.IdentityPorts, port))
		}
	}
	return messages
}

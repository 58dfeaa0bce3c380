package injection

import (
	"slices"
	"strings"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
)

const becomesBurstable = "the sidecar changes the pods' QoS class from Guaranteed to Burstable: to keep it, set the annotations " +
	cpuLimitAnnotation + " and " + memoryLimitAnnotation + " to the sidecar's requests"

// whyBurstable returns a message if the sidecar takes the Guaranteed QoS class from the pod, and otherwise nil. ns is nil
// if unknown. [addQoSWarning] is the CEL equivalent.
func (p *pod) whyBurstable(o Options, ns *corev1.Namespace) []string {
	isBurstable := func(c corev1.Container) bool { return !isGuaranteed(c.Resources) }
	wasGuaranteed := !slices.ContainsFunc(slices.Concat(p.Spec.InitContainers, p.Spec.Containers), isBurstable)
	// Pod-level resources determine the class by themselves.
	if p.mode != Envoy || p.hasPodResources() || !wasGuaranteed || isGuaranteed(p.resources(ns, o.Resources)) {
		return nil
	}
	return []string{becomesBurstable}
}

// isGuaranteed reports whether a container has both limits, and requests that equal them or default to them.
func isGuaranteed(r corev1.ResourceRequirements) bool {
	for _, s := range sidecarResources {
		limit := r.Limits[s.name]
		request, hasRequest := r.Requests[s.name]
		if limit.IsZero() || hasRequest && !request.Equal(limit) {
			return false
		}
	}
	return true
}

// celIsGuaranteed is [isGuaranteed] in CEL, given expressions for the two maps.
func celIsGuaranteed(requests, limits string) string {
	return strings.Join(mapped(sidecarResources, func(s sidecarResource) string {
		limit := limits + `.?` + string(s.name) + `.orValue('0')`
		request := requests + `.?` + string(s.name) + `.orValue(` + limit + `)`
		return celAmount(limit) + ` > 0.0 && quantity(` + request + `).compareTo(quantity(` + limit + `)) == 0`
	}), " && ")
}

// addQoSWarning makes a policy warn when a Guaranteed workload gets the label, or is created in a labeled namespace.
func addQoSWarning(p *admissionv1.ValidatingAdmissionPolicy, defaults Resources) {
	p.Spec.Variables = slices.Concat(p.Spec.Variables,
		[]admissionv1.Variable{defaults.variable(), {Name: "template", Expression: celTemplate}},
		resourceVariables("variables.template", "dyn(namespaceObject)"))
	mode := injectLabel.celValue("variables.template")
	getsLabel := mode + ` == ` + quote(Envoy) + ` && ` + injectLabel.celEnables()
	inherits := mode + ` == '' && request.operation == 'CREATE' && ` + injectLabel.celValue("namespaceObject") + ` == ` + quote(Envoy)
	const containers = `(variables.template.spec.?initContainers.orValue([]) + variables.template.spec.containers)`
	p.Spec.Validations = append(p.Spec.Validations, warnIf(becomesBurstable,
		`size(variables.template.?spec.containers.orValue([])) > 0`,
		`(`+getsLabel+` || `+inherits+`)`,
		templateNotInjected.Expression,
		`!`+celHasPodResources("variables.template"),
		containers+`.all(c, `+celIsGuaranteed(`c.?resources.requests.orValue({})`, `c.?resources.limits.orValue({})`)+`)`,
		`!(`+celIsGuaranteed("variables.requests", "variables.limits")+`)`))
}

package injection

import (
	"cmp"
	"fmt"
	"slices"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/cluster/dependents"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/xds/bootstrap"
)

const (
	// TLSPolicyName names the policy, and its binding, that denies pods whose own label enables mTLS but that cannot
	// use it.
	TLSPolicyName = PolicyName + "-tls"
	// TLSWorkloadPolicyName is the equivalent of [WorkloadPolicyName] for the fingerpost.dev/tls label.
	TLSWorkloadPolicyName = TLSPolicyName + "-workloads"
	// TLSNamespacePolicyName names the policy, and its binding, that rejects invalid label changes on strict
	// namespaces.
	TLSNamespacePolicyName = TLSPolicyName + "-namespaces"

	tokenVolumeName = "fingerpost-token"
)

var tlsLabel = workloadLabel{
	key: mtls.Label, on: []string{mtls.Permissive, mtls.Strict}, off: mtls.Disabled, copiesUnknown: true,
	annotation: "fingerpost.dev/tls-template", rollback: "fingerpost.dev/tls-rollback", policy: TLSWorkloadPolicyName,
}

// CEL expressions in which object is a pod.
var (
	celOwnTLS = tlsLabel.celValue("object")
	celTLS    = `(` + celOwnTLS + ` != '' ? ` + celOwnTLS + ` : ` + tlsLabel.celValue("namespaceObject") + `)`
	celHasTLS = celEvery + fmt.Sprintf(`.exists(c, has(c.ports) && c.ports.exists(p, p.containerPort == %d && p.?name.orValue('') == %s))`, mtls.Port, quote(mtls.PortName))
)

// HasTLS reports whether a pod's sidecar is configured for mTLS.
func HasTLS(spec *corev1.PodSpec) bool { return dependents.HasTLS(spec) }

// setTLS resolves the mTLS label from the pod, its workload and its namespace. ns is nil if unknown.
func (p *pod) setTLS(workloadValue string, ns *corev1.Namespace) {
	p.ownTLS = cmp.Or(p.Labels[mtls.Label], workloadValue)
	p.tls = p.ownTLS
	if ns != nil {
		p.tls = cmp.Or(p.ownTLS, ns.Labels[mtls.Label])
	}
}

// getsTLS reports whether injection will add a sidecar with mTLS.
func (p *pod) getsTLS() bool { return p.mode == Envoy && !p.isInjected() && tlsLabel.isOn(p.tls) }

// addTLS configures a sidecar for mTLS. A sidecar that uses xDS over TLS already has a token.
func addTLS(c *corev1.Container, connection string) {
	memoryLimit := &corev1.ResourceFieldSelector{Resource: "limits.memory", Divisor: resource.MustParse("1")}
	c.Env = append(c.Env,
		corev1.EnvVar{Name: bootstrap.EnvPodUID, ValueFrom: fieldRef("metadata.uid")},
		corev1.EnvVar{Name: bootstrap.EnvMemoryLimit, ValueFrom: &corev1.EnvVarSource{ResourceFieldRef: memoryLimit}})
	c.Ports = []corev1.ContainerPort{
		{Name: mtls.PortName, ContainerPort: mtls.Port, Protocol: corev1.ProtocolTCP},
		{Name: redirection.TunnelPortName, ContainerPort: redirection.TunnelPort, Protocol: corev1.ProtocolTCP},
	}
	if connection != TLS {
		c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: tokenVolumeName, MountPath: bootstrap.DefaultTokenDir, ReadOnly: true})
	}
}

// tokenVolume omits the CA ConfigMap so that the pod can start while the controller is down.
func tokenVolume() corev1.Volume { return volumeWithToken(tokenVolumeName) }

// tlsRefusal returns the reason to deny the pod, or "". A pod that fails [rules] starts without a sidecar if only its
// namespace enables injection, but an mTLS misconfiguration must not fall back to plaintext that way. The mutating
// policy therefore ignores the mTLS rules, and their CEL expressions evaluate the pod after injection.
func (p *pod) tlsRefusal() string {
	return p.firstRefusal(slices.Concat(ownTLSRules(), sidecarTLSRules()))
}

const unknownTLS = "invalid label " + mtls.Label + " on the pod or its namespace: must be one of permissive, strict, disabled"

// sidecarTLSRules apply to all pods in envoy mode.
func sidecarTLSRules() []rule {
	return []rule{
		podRule(
			func(p *pod) bool { return p.mode == Envoy && !tlsLabel.isValid(p.tls) },
			celEnvoy+`!`+tlsLabel.celIsValid(celTLS),
			unknownTLS),
		strictSandboxRule(),
		containerRule(
			func(p *pod, c *corev1.Container) bool {
				return p.mode == Envoy && (p.getsTLS() || HasTLS(&p.Spec)) && hasTCPPort(c, mtls.Port, redirection.TunnelPort)
			},
			celEnvoy+celHasTLS+` && `,
			celHasTCPPort(mtls.Port, redirection.TunnelPort),
			fmt.Sprintf("container %%s uses port %d or %d, which the sidecar reserves for mTLS: change the port, "+
				"or set the %s label to %s", mtls.Port, redirection.TunnelPort, mtls.Label, mtls.Disabled)),
	}
}

// ownTLSRules apply to pods in any mode that carry the mTLS label themselves. A pod that brings its own Envoy satisfies
// them by declaring the mTLS port.
func ownTLSRules() []rule {
	lacksTLS := func(p *pod) bool { return tlsLabel.isOn(p.ownTLS) && !p.getsTLS() && !HasTLS(&p.Spec) }
	celLacksTLS, celMode := tlsLabel.celIsOn(celOwnTLS)+` && !`+celHasTLS+` && `, injectLabel.celValue("object")
	const prefix, suffix = "the " + mtls.Label + " label enables mTLS, but ", ", or remove the " + mtls.Label + " label"
	return []rule{
		podRule(
			func(p *pod) bool { return !tlsLabel.isValid(p.ownTLS) },
			`!`+tlsLabel.celIsValid(celOwnTLS),
			unknownTLS),
		podRule(
			func(p *pod) bool { return lacksTLS(p) && p.mode == GRPC },
			celLacksTLS+celMode+` == `+quote(GRPC),
			prefix+"grpc mode does not support it: set the "+Label+" label to envoy"+suffix),
		podRule(
			func(p *pod) bool { return lacksTLS(p) && p.hasContainer(Container) },
			celLacksTLS+celContainer,
			prefix+"the sidecar in the manifest was injected without it: label the original manifest and inject it again"+suffix),
		// If the label is envoy, the injection policy already reports why there is no sidecar.
		podRule(
			lacksTLS,
			celLacksTLS+celMode+` in ['', `+quote(Never)+`]`,
			prefix+"the pod gets no sidecar: set the "+Label+" label to envoy"+suffix),
	}
}

// ownTLSPods matches new pods for [ownTLSRules].
func ownTLSPods() *admissionv1.MatchResources {
	pods := newPods()
	pods.ObjectSelector = tlsLabel.notOff()
	return pods
}

func tlsPolicy() *admissionv1.ValidatingAdmissionPolicy {
	return refusingPolicy(TLSPolicyName, ownTLSPods(), ownTLSRules())
}

// tlsNamespacePolicy rejects a misspelled label on a strict namespace, which would immediately disable strict mode.
func tlsNamespacePolicy() *admissionv1.ValidatingAdmissionPolicy {
	updates := newPods()
	updates.ObjectSelector = &metav1.LabelSelector{MatchLabels: map[string]string{mtls.Label: mtls.Strict}} // matches the old or the new object
	updates.ResourceRules[0].Operations, updates.ResourceRules[0].Resources = []admissionv1.OperationType{admissionv1.Update}, []string{"namespaces"}
	return &admissionv1.ValidatingAdmissionPolicy{
		TypeMeta: typeMeta("ValidatingAdmissionPolicy"), ObjectMeta: objectMeta(TLSNamespacePolicyName),
		Spec: admissionv1.ValidatingAdmissionPolicySpec{
			FailurePolicy: new(admissionv1.Ignore), MatchConstraints: updates,
			Validations: []admissionv1.Validation{{
				Expression: tlsLabel.celIsValid(celOwnTLS),
				Message:    "invalid label " + mtls.Label + " would disable strict mode: must be one of permissive, strict, disabled",
			}},
		},
	}
}

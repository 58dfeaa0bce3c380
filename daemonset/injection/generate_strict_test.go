package injection

import (
	"slices"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/mtls"
)

// strictPolicy returns the policy [StrictPolicyName] and its bindings. It repeats the injection rules for their
// messages, because the API server reports only one of the policies that deny a pod.
func strictPolicy() []any {
	reasons := slices.Concat(admissionRules(DefaultEgressPort), []rule{{
		cel: `!` + celContainer,
		message: "the pod is in strict mode, but no sidecar was injected, so it would accept plaintext: " +
			"check that injection is enabled and the controller is ready (kubectl fingerpost check)",
	}, {
		cel: celContainer,
		message: "the pod is in strict mode, which requires mTLS, but the sidecar in the manifest was injected without it: " +
			"label the original manifest and inject it again",
	}})
	for i := range reasons {
		reasons[i].cel = celEnvoy + "(" + reasons[i].cel + ")"
	}
	ownLabel := rule{
		cel:     celOwnTLS + ` == ` + quote(mtls.Strict),
		message: "the pod is in strict mode, but gets no sidecar: set the " + Label + " label to envoy",
	}
	policy := &admissionv1.ValidatingAdmissionPolicy{
		TypeMeta:   typeMeta("ValidatingAdmissionPolicy"),
		ObjectMeta: objectMeta(StrictPolicyName),
		Spec: admissionv1.ValidatingAdmissionPolicySpec{
			FailurePolicy:    new(admissionv1.Fail),
			MatchConstraints: newPods(), // narrowed by the bindings
			MatchConditions:  []admissionv1.MatchCondition{notMirror, {Name: "lacks-tls", Expression: `!` + celHasTLS}},
			Variables:        podVariables(),
			Validations:      mapped(slices.Concat(reasons, ownTLSRules(), []rule{ownLabel}), rule.validation),
		},
	}

	strict := map[string]string{mtls.Label: mtls.Strict}
	byPod := validatingBinding(StrictPolicyName, admissionv1.Deny)
	byPod.Spec.MatchResources = matchResources()
	byPod.Spec.MatchResources.ObjectSelector.MatchLabels = strict

	match := matchResources()
	match.NamespaceSelector.MatchLabels = strict
	match.NamespaceSelector.MatchExpressions = []metav1.LabelSelectorRequirement{notIn(metav1.NamespaceSystem)}
	match.ObjectSelector.MatchExpressions = append(inheriting().MatchExpressions, metav1.LabelSelectorRequirement{
		Key: mtls.Label, Operator: metav1.LabelSelectorOpNotIn, Values: []string{mtls.Disabled, mtls.Permissive},
	})
	byNamespace := validatingBinding(StrictPolicyName, admissionv1.Deny)
	byNamespace.Name, byNamespace.Spec.MatchResources = StrictNamespaceBindingName, match
	return []any{policy, byPod, byNamespace}
}

// strictWorkloadPolicy covers workloads that are labeled while the webhook is down. Their pods would have no label for
// [strictPolicy] to match.
func strictWorkloadPolicy(agents string) *admissionv1.ValidatingAdmissionPolicy {
	// A workload that was already in this state can still be scaled and deleted.
	becomesUncopied := func(l workloadLabel, value string) string {
		return l.celUncopied("object", value) + ` && (oldObject == null || !` + l.celUncopied("oldObject", value) + `)`
	}
	values := `[string(` + tlsLabel.celValue(celTemplate) + `), string(` + celTLS + `), ` + quote(mtls.Disabled) + `]`
	isStrict := values + `.filter(v, v != '')[0] == ` + quote(mtls.Strict)
	uncopied := rule{
		cel: becomesUncopied(tlsLabel, mtls.Strict) + ` || ` + becomesUncopied(injectLabel, Envoy) + ` && ` + isStrict,
		message: "the workload is in strict mode, but the webhook did not copy its labels to the pod template, so its pods " +
			"would accept plaintext: try again when the controller is ready, or label the pod template",
	}
	isLabeled := admissionv1.MatchCondition{
		Name:       "labeled",
		Expression: celOwnTLS + ` == ` + quote(mtls.Strict) + ` || ` + injectLabel.celValue("object") + ` == ` + quote(Envoy),
	}
	match := matchResources(workloadRules(admissionv1.Create)...)
	match.NamespaceSelector.MatchExpressions = []metav1.LabelSelectorRequirement{notIn(metav1.NamespaceSystem, agents)}
	return &admissionv1.ValidatingAdmissionPolicy{
		TypeMeta:   typeMeta("ValidatingAdmissionPolicy"),
		ObjectMeta: objectMeta(StrictWorkloadPolicyName),
		Spec: admissionv1.ValidatingAdmissionPolicySpec{
			FailurePolicy:    new(admissionv1.Fail),
			MatchConstraints: match,
			MatchConditions:  []admissionv1.MatchCondition{isLabeled, notOwned, hasTemplate},
			Validations:      []admissionv1.Validation{uncopied.validation()},
		},
	}
}

// celUncopied returns a CEL expression that is true if [copyLabel] would copy the value to a workload's pod template.
func (l workloadLabel) celUncopied(object, value string) string {
	found := l.celValue(celTemplateOf(object))
	copied := object + `.?metadata.annotations[?` + quote(l.annotation) + `].orValue('')`
	return `(` + l.celValue(object) + ` == ` + quote(value) + ` && ` + found + ` != ` + quote(value) +
		` && (` + found + ` == '' || ` + found + ` == ` + copied + `))`
}

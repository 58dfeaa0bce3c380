package injection

import (
	admissionv1 "k8s.io/api/admissionregistration/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// webhookSeconds is how long the API server waits for the controller.
const webhookSeconds = 5

// notAsLabeled excludes pods that are already injected in the mode that their label selects.
var notAsLabeled = admissionv1.MatchCondition{
	Name:       notInjected.Name,
	Expression: `!(` + celVolume + ` && (object.metadata.labels[` + quote(Label) + `] == ` + quote(Envoy) + `) == ` + celContainer + `)`,
}

// notLabeledOrInjected also excludes pods with the label, which another webhook handles.
var notLabeledOrInjected = admissionv1.MatchCondition{
	Name:       notInjected.Name,
	Expression: `!object.metadata.?labels[?` + quote(Label) + `].hasValue() && ` + notInjected.Expression,
}

// notWithTLS excludes pods that enable mTLS and are already configured for it.
var notWithTLS = admissionv1.MatchCondition{Name: "not-with-tls", Expression: `!(` + tlsLabel.celIsOn(celOwnTLS) + ` && ` + celHasTLS + `)`}

// Webhook returns the webhook configuration through which the controller injects pods on clusters without
// MutatingAdmissionPolicies. If both are installed, the policy injects first and the webhook is not called. failure
// applies while the controller is down: with Ignore, pods start without a sidecar; with Fail, they are denied.
//
// The webhook is never called for unlabeled pods in unlabeled namespaces, for kube-system, or for the agents'
// namespace.
func Webhook(client admissionv1.WebhookClientConfig, agents string, failure admissionv1.FailurePolicyType) *admissionv1.MutatingWebhookConfiguration {
	hook := func(name string, match *admissionv1.MatchResources, conditions ...admissionv1.MatchCondition) admissionv1.MutatingWebhook {
		namespaces := match.NamespaceSelector
		namespaces.MatchExpressions = append(namespaces.MatchExpressions, notIn(metav1.NamespaceSystem, agents))
		return admissionv1.MutatingWebhook{
			Name:              name + ".inject.fingerpost.dev",
			ClientConfig:      client,
			FailurePolicy:     new(failure),
			MatchPolicy:       match.MatchPolicy,
			NamespaceSelector: namespaces,
			ObjectSelector:    match.ObjectSelector,
			Rules: mapped(match.ResourceRules, func(r admissionv1.NamedRuleWithOperations) admissionv1.RuleWithOperations {
				return r.RuleWithOperations
			}),
			MatchConditions:         conditions,
			SideEffects:             new(admissionv1.SideEffectClassNone),
			ReinvocationPolicy:      new(admissionv1.NeverReinvocationPolicy),
			TimeoutSeconds:          new(int32(webhookSeconds)),
			AdmissionReviewVersions: []string{"v1"},
		}
	}
	podHook := func(name string, match *admissionv1.MatchResources, c admissionv1.MatchCondition) admissionv1.MutatingWebhook {
		h := hook(name, match, notMirror, orAboveLimit(c))
		h.ReinvocationPolicy = new(admissionv1.IfNeededReinvocationPolicy)
		return h
	}
	labeledPods, otherPods := newPods(), newPods()
	labeledPods.ObjectSelector = injectLabel.notOff()
	otherPods.ObjectSelector, otherPods.NamespaceSelector = inheriting(), labeled(Envoy, GRPC)
	metadata := objectMeta(WebhookName)
	// AKS otherwise edits the namespace selectors, which then conflict with server-side apply.
	metadata.Annotations = map[string]string{"admissions.enforcer/disabled": "true"}
	return &admissionv1.MutatingWebhookConfiguration{
		TypeMeta:   typeMeta("MutatingWebhookConfiguration"),
		ObjectMeta: metadata,
		Webhooks: []admissionv1.MutatingWebhook{
			podHook("pods", labeledPods, notAsLabeled),
			podHook("namespaces", otherPods, notLabeledOrInjected),
			hook("workloads", matchLabeledWorkloads(injectLabel), notOwned, hasTemplate),
			hook("tls-pods", ownTLSPods(), notMirror, notWithTLS),
			hook("tls-workloads", matchLabeledWorkloads(tlsLabel), notOwned, hasTemplate),
		},
	}
}

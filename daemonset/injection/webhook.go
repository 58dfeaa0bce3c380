package injection

import (
	"encoding/json"
	"fmt"
	"slices"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	kjson "k8s.io/apimachinery/pkg/util/json"

	"github.com/fingerpost/fingerpost/internal/controller/protocol"
)

// WebhookName is the name of the MutatingWebhookConfiguration.
const WebhookName = protocol.WebhookName

// webhookSeconds is how long the API server waits for the controller.
const webhookSeconds = 5

// notAsLabelled excludes pods that are injected in the mode of their label.
var notAsLabelled = admissionv1.MatchCondition{
	Name:       notInjected.Name,
	Expression: `!(` + celVolume + ` && (object.metadata.labels[` + quote(Label) + `] == ` + quote(Envoy) + `) == ` + celContainer + `)`,
}

// Webhook returns the configuration by which the API server asks the controller to inject pods, for clusters without
// MutatingAdmissionPolicies. With both, the policy injects first, and the API server does not ask the controller. The
// failure policy says what becomes of pods while the controller is away: with Ignore they start without a sidecar, and
// with Fail they are not created.
//
// The API server never asks for pods without a label whose namespace has none either, nor for kube-system and the
// namespace of the agents.
func Webhook(client admissionv1.WebhookClientConfig, agents string, failure admissionv1.FailurePolicyType) *admissionv1.MutatingWebhookConfiguration {
	hook := func(name string, match *admissionv1.MatchResources, conditions ...admissionv1.MatchCondition) admissionv1.MutatingWebhook {
		namespaces := &metav1.LabelSelector{}
		if match.NamespaceSelector != nil {
			namespaces = match.NamespaceSelector
		}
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
	labelledPods, otherPods := newPods(), newPods()
	labelledPods.ObjectSelector = injectLabel.notOff()
	otherPods.ObjectSelector, otherPods.NamespaceSelector = unlabelled(), labelled(Envoy, GRPC)
	return &admissionv1.MutatingWebhookConfiguration{
		TypeMeta:   typeMeta("MutatingWebhookConfiguration"),
		ObjectMeta: objectMeta(WebhookName),
		Webhooks: []admissionv1.MutatingWebhook{
			hook("pods", labelledPods, notMirror, notAsLabelled),
			hook("namespaces", otherPods, notMirror, notInjected),
			hook("workloads", matchLabelledWorkloads(injectLabel), notOwned),
			hook("tls-pods", ownTLSPods(), notMirror, notWithTLS),
			hook("tls-workloads", matchLabelledWorkloads(tlsLabel), notOwned),
		},
	}
}

// chartRights are the rights that the webhook adds to those of the controller.
const chartRights = `---
# The controller writes the certificate of its CA into the webhook configuration.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: fingerpost-webhook
  labels:
    {{- include "fingerpost.labels" . | nindent 4 }}
rules:
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations]
    resourceNames: [` + WebhookName + `]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: fingerpost-webhook
  labels:
    {{- include "fingerpost.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: fingerpost-webhook
subjects:
  - kind: ServiceAccount
    name: ` + protocol.ControllerName + `
    namespace: {{ .Release.Namespace }}
`

// WebhookTemplate returns the template of the Helm chart with the configuration of the webhook, and the warnings for
// labels without effect.
func WebhookTemplate() ([]byte, error) {
	const namespace = "{{ .Release.Namespace }}"
	service := &admissionv1.ServiceReference{Namespace: namespace, Name: protocol.ControllerName, Path: new(protocol.InjectPath)}
	objects, err := marshal(
		Webhook(admissionv1.WebhookClientConfig{Service: service}, namespace, "{{ .Values.injection.failurePolicy }}"),
		workloadWarnings(injectLabel), validatingBinding(WorkloadPolicyName, admissionv1.Warn),
		tlsNamespacePolicy(), validatingBinding(TLSNamespacePolicyName, admissionv1.Deny),
		workloadWarnings(tlsLabel), validatingBinding(TLSWorkloadPolicyName, admissionv1.Warn))
	if err != nil {
		return nil, err
	}
	return slices.Concat(
		[]byte("{{- /* Written from daemonset/injection by go generate. */}}\n{{- if eq (include \"fingerpost.injection\" .) \"webhook\" }}\n"),
		objects, []byte(chartRights), []byte("{{- end }}\n")), nil
}

// Refusal is the error for a pod that must not be injected. Its text is the reason.
type Refusal struct{ reason string }

func (r *Refusal) Error() string { return r.reason }

// Patch returns the JSON patch (RFC 6902) by which the API server injects a new pod, or copies the label of a workload
// to its template. It is nil if the object stays as it is. The object is JSON as the API server sends it. The error is
// a [Refusal] if the pod must not be created.
func Patch(resource string, object []byte, ns *corev1.Namespace, o Options) ([]byte, error) {
	if err := o.check(); err != nil {
		return nil, err
	}
	var value map[string]any
	if err := kjson.Unmarshal(object, &value); err != nil {
		return nil, fmt.Errorf("read the object: %w", err)
	}
	if resource != "pods" {
		return asPatch(copyLabels(resource, value))
	}
	var p pod
	if err := kjson.Unmarshal(object, &p.PodTemplateSpec); err != nil {
		return nil, fmt.Errorf("read the pod: %w", err)
	}
	own, labelled := p.Labels[Label]
	p.mode, p.port, p.connection = own, o.EgressPort, AgentConnection(p.Annotations, ns)
	if !labelled {
		p.mode = ns.Labels[Label]
	}
	if why := p.refusal(ns); why != "" && p.mode != Never {
		if labelled {
			return nil, &Refusal{why}
		}
		p.mode = Never
	}
	p.setTLS("", ns)
	if why := p.tlsRefusal(); why != "" {
		return nil, &Refusal{why}
	}
	if p.mode == Never || p.isInjected() {
		return nil, nil
	}
	additions, err := p.additions(o.Image)
	if err != nil {
		return nil, err
	}
	return asPatch(jsonPatch(value, additions))
}

// asPatch encodes operations. No operation is no patch.
func asPatch(operations []operation) ([]byte, error) {
	if len(operations) == 0 {
		return nil, nil
	}
	return json.Marshal(operations)
}

// copyLabels returns the mutations of all [workloadPolicy] for a workload.
func copyLabels(resource string, workload map[string]any) []operation {
	var additions []addition
	var removals []operation
	for _, l := range workloadLabels {
		added, removed := copyLabel(l, resource, workload)
		additions, removals = append(additions, added...), append(removals, removed...)
	}
	return append(jsonPatch(workload, additions), removals...)
}

func copyLabel(l workloadLabel, resource string, workload map[string]any) (additions []addition, removals []operation) {
	template := []any{"spec", "template"}
	if resource == "cronjobs" {
		template = []any{"spec", "jobTemplate", "spec", "template"}
	}
	text := func(path ...any) string {
		value, _ := valueAt(workload, path).(string)
		return value
	}
	inTemplate := slices.Concat(template, []any{"metadata", "labels", l.key})
	annotation := []any{"metadata", "annotations", l.annotation}
	asked, found, carried := text("metadata", "labels", l.key), text(inTemplate...), text(annotation...)
	if !l.copiesUnknown && !l.isValid(asked) {
		asked = ""
	}
	remove := func(path []any) operation { return operation{Op: "remove", Path: pointer(path)} }
	switch {
	case found != "" && found != carried || found == "" && asked == "":
		if carried != "" {
			return nil, []operation{remove(annotation)}
		}
		return nil, nil
	case asked != "":
		if found == asked {
			return nil, nil
		}
		return []addition{{inTemplate, asked}, {annotation, asked}}, nil
	}
	return nil, []operation{remove(inTemplate), remove(annotation)}
}

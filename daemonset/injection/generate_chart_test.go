package injection

import (
	"fmt"
	"slices"

	admissionv1 "k8s.io/api/admissionregistration/v1"

	"github.com/fingerpost/fingerpost/internal/controller/protocol"
)

// chartOptions are placeholders, which the chart's helper fingerpost.withSidecarSettings replaces with Helm values.
var chartOptions = Options{
	Image:      "SIDECAR-IMAGE",
	EgressPort: DefaultEgressPort,
	Resources: Resources{
		CPURequest:    "SIDECAR-CPU-REQUEST",
		CPULimit:      "SIDECAR-CPU-LIMIT",
		MemoryRequest: "SIDECAR-MEMORY-REQUEST",
		MemoryLimit:   "SIDECAR-MEMORY-LIMIT",
	},
}

const generatedFile = "# Generated from daemonset/injection by go generate.\n"

const generatedTemplate = "{{- /* Generated from daemonset/injection by go generate. */}}\n"

// chartFiles returns the generated files of the Helm chart, by their path in the chart.
func chartFiles() (map[string][]byte, error) {
	injection, err := policies(chartOptions)
	if err != nil {
		return nil, err
	}
	disabled, err := DisabledPolicy()
	if err != nil {
		return nil, err
	}
	webhook, err := webhookFile()
	if err != nil {
		return nil, err
	}
	strict, err := marshal(strictPolicy()...)
	if err != nil {
		return nil, err
	}
	return map[string][]byte{
		"files/strict.yaml":             append([]byte(generatedFile), strict...),
		"files/injection.yaml":          injection,
		"files/injection-disabled.yaml": append([]byte(generatedFile), disabled...),
		"templates/webhook.yaml":        webhook,
		"templates/_sidecar.tpl":        []byte(sidecarHelpers()),
	}, nil
}

func sidecarHelpers() string {
	text := generatedTemplate +
		`{{- define "fingerpost.sidecarImage" }}{{ .Values.injection.image | default "` + DefaultImage + `" }}{{ end }}

{{/* Replaces the placeholders in generated admission policies. Takes (list ROOT TEXT). */}}
{{- define "fingerpost.withSidecarSettings" }}
{{- $resources := (first .).Values.injection.resources }}
{{- $text := last . | replace "` + chartOptions.Image + `" (include "fingerpost.sidecarImage" (first .)) }}
`
	r := chartOptions.Resources
	for _, v := range []struct{ placeholder, value, fallback string }{
		{r.CPURequest, "(($resources).requests).cpu", DefaultCPURequest},
		{r.CPULimit, "(($resources).limits).cpu", ""},
		{r.MemoryRequest, "(($resources).requests).memory", DefaultMemoryRequest},
		{r.MemoryLimit, "(($resources).limits).memory", ""},
	} {
		// join skips null, and keeps the number 0.
		text += fmt.Sprintf("{{- $text = replace %q (list %s | join \"\" | default %q) $text }}\n", v.placeholder, v.value, v.fallback)
	}
	return text + "{{- $text }}\n{{- end }}\n"
}

// chartRBAC grants the controller the additional permissions that the webhook needs.
const chartRBAC = `---
# The controller writes its CA bundle into the webhook configuration.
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

// webhookFile returns the Helm template that contains the webhook configuration and the policies that warn about
// ineffective labels.
func webhookFile() ([]byte, error) {
	const namespace = "{{ .Release.Namespace }}"
	service := &admissionv1.ServiceReference{
		Namespace: namespace, Name: protocol.ControllerName, Path: new(protocol.InjectPath), Port: new(int32(443)),
	}
	webhook, err := marshal(
		Webhook(admissionv1.WebhookClientConfig{Service: service}, namespace, "{{ .Values.injection.failurePolicy }}"),
		strictWorkloadPolicy(namespace), validatingBinding(StrictWorkloadPolicyName, admissionv1.Deny),
	)
	if err != nil {
		return nil, err
	}
	shared, err := marshal(slices.Concat([]any{
		workloadWarnings(injectLabel), validatingBinding(WorkloadPolicyName, admissionv1.Warn),
		tlsNamespacePolicy(), validatingBinding(TLSNamespacePolicyName, admissionv1.Deny),
		workloadWarnings(tlsLabel), validatingBinding(TLSWorkloadPolicyName, admissionv1.Warn),
	}, budgetWarnings(chartOptions.Resources), settingsWarnings(chartOptions.Resources), rateLimitsPolicy())...)
	if err != nil {
		return nil, err
	}
	return fmt.Appendf(nil, webhookTemplate, webhook, shared, chartRBAC), nil
}

// webhookTemplate takes the webhook's own objects, those that the policy method also has, and the RBAC objects.
const webhookTemplate = generatedTemplate + `{{- define "fingerpost.webhook" -}}
%s
{{- if not (or (include "fingerpost.keepsWebhook" .) (include "fingerpost.keepsPolicy" .)) }}
---
%s
{{- end }}
%s{{- end }}
{{- if or (eq (include "fingerpost.injection" .) "webhook") (include "fingerpost.keepsWebhook" .) }}
{{- $objects := include "fingerpost.withSidecarSettings" (list . (include "fingerpost.webhook" .)) }}
{{ include "fingerpost.withCommonMetadata" (list . $objects) }}
{{- end }}
`

const disabledPolicyName = PolicyName + "-disabled"

// DisabledPolicy returns, as YAML, an admission policy and its binding for clusters in which nothing injects pods. The
// policy warns when a pod, workload or namespace gets a label that requests injection.
func DisabledPolicy() ([]byte, error) {
	p := warningPolicy(disabledPolicyName)
	p.Spec.MatchConstraints.ResourceRules = append(p.Spec.MatchConstraints.ResourceRules, newPods().ResourceRules...)
	p.Spec.MatchConditions = []admissionv1.MatchCondition{notOwned, templateNotInjected}
	const why = " has no effect because automatic injection is disabled: set the Helm value injection.method=auto " +
		"(and controller.enabled=true before Kubernetes 1.36), or use fingerpost inject"
	p.Spec.Validations = []admissionv1.Validation{
		warnIf("label "+Label+why, injectLabel.celEnables()),
		// A namespace's mTLS label also applies to pods that were injected into manifests.
		warnIf("label "+tlsLabel.key+why, `!(`+celIsNamespace+`)`, tlsLabel.celEnables()),
	}
	return marshal(p, validatingBinding(disabledPolicyName, admissionv1.Warn))
}

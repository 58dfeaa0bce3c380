{{- if .Values.hooks.uninstallCheck }}
{{- $name := "fingerpost-uninstall-check" }}
{{- $namespace := .Release.Namespace }}
{{- $isLive := include "fingerpost.isLive" . }}
{{- if $isLive }}
{{- $annotations := dict "helm.sh/hook" "pre-delete" "helm.sh/hook-weight" "-1" }}
{{- $_ := set $annotations "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
# While pods depend on the agents, the elected agent keeps a Lease of this name. Helm must delete it to create this hook,
# and the policy below denies that. This needs no image, and happens before Helm stores the release as uninstalling.
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  name: {{ $name }}
  namespace: {{ $namespace }}
  {{- include "fingerpost.metadata" (list . nil $annotations) | nindent 2 }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  {{- include "fingerpost.metadata" (list .) | nindent 2 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [coordination.k8s.io]
        apiVersions: ["*"]
        operations: [DELETE]
        resources: [leases]
        scope: "*"
        resourceNames: [{{ $name }}]
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: {{ quote $namespace }}}
    objectSelector: {}
    matchPolicy: Equivalent
  matchConditions:
    - name: not-by-an-agent-or-kubernetes
      expression: >-
        !(request.userInfo.username in ["{{ include "fingerpost.agentUser" . }}", "system:kube-controller-manager",
        "system:serviceaccount:kube-system:generic-garbage-collector", "system:serviceaccount:kube-system:namespace-controller"])
  variables:
    - name: dependents
      expression: oldObject.metadata.?annotations[?"fingerpost.dev/dependents"].orValue("")
  validations:
    - expression: variables.dependents == ""
      reason: Forbidden
      messageExpression: >-
        "nothing was removed: pods depend on the agents, including pods of " + variables.dependents +
        ". Use `kubectl fingerpost uninstall cluster --agents-namespace {{ $namespace }}`, or skip this check with --no-hooks."
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  {{- include "fingerpost.metadata" (list .) | nindent 2 }}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ $namespace }}
  {{- include "fingerpost.metadata" (list .) | nindent 2 }}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [{{ $name }}]
    verbs: [create, patch, delete]
  # Agents keep the Lease only while this Role exists, and make the Role its owner.
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [roles]
    resourceNames: [{{ $name }}]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ $namespace }}
  {{- include "fingerpost.metadata" (list .) | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: fingerpost
    namespace: {{ $namespace }}
{{- end }}

{{- /*
A pod makes the check where the Lease cannot: Argo CD does not run hooks as Helm does, and an upgrade that adds the
policy can fail before it has done so. During a rollout, a missing Lease may only mean that an older agent is elected.
*/}}
{{- $status := dig "status" dict (lookup "apps/v1" "DaemonSet" $namespace "fingerpost") }}
{{- $isRolledOut := eq (int $status.updatedNumberScheduled) (int $status.desiredNumberScheduled) }}
{{- $hasRole := lookup "rbac.authorization.k8s.io/v1" "Role" $namespace $name }}
{{- $isGuarded := and $hasRole (or $isRolledOut (lookup "coordination.k8s.io/v1" "Lease" $namespace $name)) }}
{{- if or (not $isLive) (and $status.numberReady (not $isGuarded)) }}
{{- $annotations := dict "helm.sh/hook" "pre-delete" }}
{{- if $isLive }}
{{- /* Helm has printed the log by then. */}}
{{- $_ := set $annotations "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded,hook-failed" }}
{{- end }}
---
{{ include "fingerpost.hook" (list . $name $annotations (include "fingerpost.uninstallCheckPod" .)) }}
{{- end }}
{{- end }}

{{- define "fingerpost.uninstallCheckPod" }}
{{- $agent := include "fingerpost.agentPod" . | fromYaml }}
{{- $running := include "fingerpost.runningImage" . }}
{{- pick $agent "serviceAccountName" "hostNetwork" "imagePullSecrets" | toYaml }}
containers:
  - name: check
    image: {{ $running | default (include "fingerpost.image" .) }}
    imagePullPolicy: {{ empty $running | ternary .Values.image.pullPolicy "IfNotPresent" }}
    args:
      - helm-hook
      - pre-delete
      - --agents-namespace={{ .Release.Namespace }}
      - --release={{ .Release.Name }}
      - --revision={{ .Release.Revision }}
    {{- include "fingerpost.hookContainer" (first $agent.containers).resources | nindent 4 }}
{{- end }}

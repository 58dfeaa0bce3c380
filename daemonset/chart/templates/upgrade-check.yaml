{{- if .Values.hooks.upgradeCheck }}
{{- $name := "fingerpost-upgrade-check" }}
{{- /* No log says why a container did not start. The running agents' image reports that, and ends the pod early. */}}
{{- $reporter := include "fingerpost.runningImage" . }}
{{- $hasTLS := include "fingerpost.clientsTLS" . }}
{{- $annotations := dict "helm.sh/hook" "pre-upgrade" }}
# Runs the new image with the new settings, and checks the running sidecars, before any agent stops.
{{ include "fingerpost.hook" (list . $name $annotations (include "fingerpost.upgradeCheckPod" (list . $reporter))) }}
{{- $annotations = dict "helm.sh/hook" "pre-upgrade" "helm.sh/hook-weight" "-1" }}
{{- $_ := set $annotations "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $metadata := include "fingerpost.metadata" (list . nil $annotations) }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  {{- $metadata | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  {{- $metadata | nindent 2 }}
rules:
  # The pod reads its own status, and shortens its own deadline.
  - apiGroups: [""]
    resources: [pods]
    resourceNames: [{{ $name }}]
    verbs: [get, patch]
  {{- if $hasTLS }}
  # It starts a pod on each node with mTLS pods. Where admission restricts owner references, setting one needs delete.
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, create, delete, deletecollection]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  {{- $metadata | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ $name }}
    namespace: {{ .Release.Namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
  {{- $metadata | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [pods, nodes]
    verbs: [list]
  # New defaults can affect policies, exports and routes.
  {{- if $hasTLS }}
  - apiGroups: [policy.fingerpost.dev]
    resources: [authorizationpolicies]
    verbs: [list]
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get]
  {{- end }}
  - apiGroups: [""]
    resources: [services]
    verbs: [list]
  - apiGroups: [gateway.networking.k8s.io]
    resources: [grpcroutes, httproutes]
    verbs: [list]
  # The remedy for an unsupported sidecar depends on whether the workload's template contains it.
  - apiGroups: [apps]
    resources: [daemonsets, deployments, replicasets, statefulsets]
    verbs: [get]
  - apiGroups: [batch]
    resources: [jobs]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}
  {{- $metadata | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ $name }}
    namespace: {{ .Release.Namespace }}
{{- end }}

{{- /* Takes (list ROOT REPORTER-IMAGE). */}}
{{- define "fingerpost.upgradeCheckPod" }}
{{- $root := first . }}
{{- $reporter := last . }}
{{- $hasTLS := include "fingerpost.clientsTLS" $root }}
{{- $agent := include "fingerpost.agentPod" $root | fromYaml }}
{{- $containers := $agent.containers }}
{{- range include (print $root.Template.BasePath "/controller.yaml") $root | splitList "\n---\n" }}
{{- if contains "\nkind: Deployment\n" . }}
{{- $containers = concat $containers (fromYaml .).spec.template.spec.containers }}
{{- end }}
{{- end }}
{{- $account := lookup "v1" "ServiceAccount" $root.Release.Namespace "fingerpost" -}}
# The pod needs no free pod IP and no NetworkPolicy. OpenShift allows this only to the agents' account.
hostNetwork: {{ not $root.Values.agent.openshiftSCC }}
serviceAccountName: fingerpost-upgrade-check
{{- with $agent.imagePullSecrets | default $account.imagePullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
containers:
  {{- with $reporter }}
  # First, because Helm stops printing logs at a container that never started.
  - name: report
    image: {{ . }}
    imagePullPolicy: IfNotPresent
    # The image can be older than its DaemonSet, as after kubectl set image. It then only prints its version.
    args: [version]
    env:
      - {name: FINGERPOST_UPGRADE_CHECK_NAMESPACE, value: {{ quote $root.Release.Namespace }}}
    {{- include "fingerpost.hookContainer" (first $containers).resources | nindent 4 }}
  {{- end }}
  {{- range $containers }}
  - name: new-{{ .name }}-image
    image: {{ .image }}
    imagePullPolicy: {{ .imagePullPolicy }}
    args: {{ concat (list (first .args) "--dry-run") (rest .args) | toJson }}
    env:
      {{- toYaml .env | nindent 6 }}
      {{- if eq .name "agent" }}
      - {name: DEFAULTS_CHECK_NAMESPACE, value: {{ quote $root.Release.Namespace }}}
      {{- if $hasTLS }}
      - {name: DEFAULTS_CHECK_POLICIES, value: "true"}
      {{- end }}
      {{- if not ((.resources).limits).memory }}
      - {name: DEFAULTS_CHECK_NO_MEMORY_LIMIT, value: "true"}
      {{- end }}
      {{- end }}
    {{- include "fingerpost.hookContainer" .resources | nindent 4 }}
  {{- end }}
  {{- $checks := dict "sidecars" "FINGERPOST_SIDECAR_CHECK_NAMESPACE" }}
  {{- if $hasTLS }}
  {{- $_ := set $checks "mtls-nodes" "FINGERPOST_NODE_CHECK_NAMESPACE" }}
  {{- end }}
  {{- range $name, $variable := $checks }}
  - name: {{ $name }}
    image: {{ include "fingerpost.image" $root }}
    imagePullPolicy: {{ $root.Values.image.pullPolicy }}
    # An image that is older than the chart only prints its version.
    args: [version]
    env:
      - {name: {{ $variable }}, value: {{ quote $root.Release.Namespace }}}
      - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
    {{- include "fingerpost.hookContainer" (first $containers).resources | nindent 4 }}
  {{- end }}
{{- end }}

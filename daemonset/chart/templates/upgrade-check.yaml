{{- if .Values.hooks.upgradeCheck }}
{{- $name := "fingerpost-upgrade-check" }}
{{- $agent := include "fingerpost.agentPod" . | fromYaml }}
{{- $containers := $agent.containers }}
{{- range include (print .Template.BasePath "/controller.yaml") . | splitList "\n---\n" }}
{{- if contains "\nkind: Deployment\n" . }}
{{- $containers = concat $containers (fromYaml .).spec.template.spec.containers }}
{{- end }}
{{- end }}
{{- $account := lookup "v1" "ServiceAccount" .Release.Namespace "fingerpost" }}
{{- $secrets := $agent.imagePullSecrets | default $account.imagePullSecrets | default list }}

{{- /*
Helm prints a hook's logs, but not why a container did not start. The running agents' image reports that, if it is known
to work. The command was added together with bootstrap version 5.
*/}}
{{- $reporter := "" }}
{{- with lookup "apps/v1" "DaemonSet" .Release.Namespace "fingerpost" }}
{{- $isObserved := eq (int .status.observedGeneration) (int .metadata.generation) }}
{{- $isUpdated := eq (int .status.updatedNumberScheduled) (int .status.desiredNumberScheduled) }}
{{- $hasCommand := ge (dig "metadata" "annotations" "fingerpost.dev/bootstrap-version" "0" .spec.template | atoi) 5 }}
{{- if and $isObserved $isUpdated .status.numberReady $hasCommand }}
{{- range .spec.template.spec.containers }}
{{- if eq .name "agent" }}
{{- $reporter = .image }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
# Runs the new image with the new settings before any agent stops.
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}
  {{- include "fingerpost.hookPodMetadata" (list . "pre-upgrade") | nindent 2 }}
spec:
  {{- include "fingerpost.hookPod" . | nindent 2 }}
  {{- if $reporter }}
  serviceAccountName: {{ $name }}
  {{- else }}
  automountServiceAccountToken: false
  {{- end }}
  # The pod needs no free pod IP and no NetworkPolicy. OpenShift allows this only to the agents' account.
  hostNetwork: {{ not .Values.agent.openshiftSCC }}
  {{- with $secrets }}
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
        - {name: FINGERPOST_UPGRADE_CHECK_NAMESPACE, value: {{ quote $.Release.Namespace }}}
      {{- include "fingerpost.hookContainer" (first $containers).resources | nindent 6 }}
    {{- end }}
    {{- range $containers }}
    - name: new-{{ .name }}-image
      image: {{ .image }}
      imagePullPolicy: {{ .imagePullPolicy }}
      args: {{ concat (list (first .args) "--dry-run") (rest .args) | toJson }}
      env:
        {{- toYaml .env | nindent 8 }}
      {{- include "fingerpost.hookContainer" .resources | nindent 6 }}
    {{- end }}
{{- if $reporter }}
{{- $annotations := dict "helm.sh/hook" "pre-upgrade" "helm.sh/hook-weight" "-1" }}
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
{{- end }}
{{- end }}

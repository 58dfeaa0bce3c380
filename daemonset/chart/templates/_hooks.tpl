{{/* Non-empty if Helm renders the chart for a cluster. It is empty for helm template, and so for Argo CD. */}}
{{- define "fingerpost.isLive" }}
{{- if lookup "v1" "Namespace" "" "kube-system" }}true{{ end }}
{{- end }}

{{/* The running agents' image, if it is known to work. */}}
{{- define "fingerpost.runningImage" }}
{{- with lookup "apps/v1" "DaemonSet" .Release.Namespace "fingerpost" }}
{{- $isObserved := eq (int .status.observedGeneration) (int .metadata.generation) }}
{{- $isUpdated := eq (int .status.updatedNumberScheduled) (int .status.desiredNumberScheduled) }}
{{- if and $isObserved $isUpdated .status.numberReady }}
{{- range .spec.template.spec.containers }}
{{- if eq .name "agent" }}{{ .image }}{{ end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/*
A hook that runs a pod. By default, a failed pod stays for inspection. Takes (list ROOT NAME ANNOTATIONS POD-SPEC).

A pod's deadline starts only on a node. Helm's --timeout covers the time before that, but Argo CD has no timeout, so it
gets a Job. Helm does not, because released images find the pod by its name.
*/}}
{{- define "fingerpost.hook" }}
{{- $root := first . }}
{{- $isLive := include "fingerpost.isLive" $root }}
{{- $labels := merge (dict "app.kubernetes.io/name" "fingerpost-hook" "fingerpost.dev/inject" "false") $root.Values.agent.podLabels }}
{{- $policies := dict "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- if $root.Values.hooks.printLogs }}
{{- $_ := set $policies "helm.sh/hook-output-log-policy" "hook-failed,hook-succeeded" }}
{{- end }}
{{- $spec := printf "%s\n%s" (include "fingerpost.hookPod" $root) (last .) -}}
apiVersion: {{ empty $isLive | ternary "batch/v1" "v1" }}
kind: {{ empty $isLive | ternary "Job" "Pod" }}
metadata:
  name: {{ index . 1 }}
  namespace: {{ $root.Release.Namespace }}
  {{- include "fingerpost.metadata" (list $root $labels (merge (index . 2) $policies)) | nindent 2 }}
spec:
  {{- if $isLive }}
  {{- $spec | nindent 2 }}
  {{- else }}
  backoffLimit: 0
  # Later than the pod's deadline, because an expired Job deletes its pod.
  activeDeadlineSeconds: {{ mul 2 (int $root.Values.hooks.timeoutSeconds) }}
  template:
    metadata:
      {{- include "fingerpost.metadata" (list $root $labels) | nindent 6 }}
    spec:
      {{- $spec | nindent 6 }}
  {{- end }}
{{- end }}

{{/* The pod spec of the agents. */}}
{{- define "fingerpost.agentPod" }}
{{- (include (print .Template.BasePath "/daemonset.yaml") . | fromYaml).spec.template.spec | toYaml }}
{{- end }}

{{/* The fields that the pod specs of all hooks share. */}}
{{- define "fingerpost.hookPod" -}}
{{- $agent := include "fingerpost.agentPod" . | fromYaml }}
{{- /* A pod that tolerated every taint could be scheduled on an unreachable node. */}}
{{- $tolerations := list }}
{{- range list "fingerpost.dev/agent-not-ready" "startup-taint.cluster-autoscaler.kubernetes.io/fingerpost-agent-not-ready" }}
{{- $tolerations = append $tolerations (dict "key" . "operator" "Exists") }}
{{- end }}
{{- range $agent.tolerations }}
{{- if .key }}
{{- $tolerations = append $tolerations . }}
{{- else }}
{{- $tolerations = concat $tolerations $.Values.controller.tolerations }}
{{- range list "CriticalAddonsOnly" "node-role.kubernetes.io/control-plane" }}
{{- $tolerations = append $tolerations (dict "key" . "operator" "Exists") }}
{{- end }}
{{- end }}
{{- end -}}
restartPolicy: Never
activeDeadlineSeconds: {{ int .Values.hooks.timeoutSeconds }}
# Helm does not always wait for the previous pod to terminate before it creates the next.
terminationGracePeriodSeconds: 0
enableServiceLinks: false
{{ pick $agent "nodeSelector" | toYaml }}
affinity:
  {{- pick $agent.affinity "nodeAffinity" | toYaml | nindent 2 }}
tolerations:
  {{- toYaml $tolerations | nindent 2 }}
securityContext:
  {{- if not .Values.agent.openshiftSCC }}
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  {{- end }}
  seccompProfile:
    type: RuntimeDefault
{{- end }}

{{/* The fields that the containers of all hooks share. Takes the resources whose limits apply. */}}
{{- define "fingerpost.hookContainer" -}}
terminationMessagePolicy: FallbackToLogsOnError
resources:
  # The pod fits on a full node without preempting other pods.
  requests: {cpu: "0", memory: "0"}
  limits: {{ pick ((.).limits | default dict) "cpu" "memory" | toJson }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}

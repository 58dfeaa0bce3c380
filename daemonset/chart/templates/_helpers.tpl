{{/*
Recursively copies the keys of .from that are missing from .into. Empty limits stay empty, because Helm drops null from
the values of a subchart.
*/}}
{{- define "fingerpost.fill" }}
{{- range $key, $value := .from }}
{{- $has := get $.into $key }}
{{- if and (kindIs "map" $has) (kindIs "map" $value) (or $has (ne $key "limits")) }}
{{- include "fingerpost.fill" (dict "into" $has "from" $value) }}
{{- else if not (hasKey $.into $key) }}
{{- $_ := set $.into $key $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* Non-empty for a number or percentage above 0. */}}
{{- define "fingerpost.isPositive" }}
{{- if gt (toString . | trimSuffix "%" | atoi) 0 }}true{{ end }}
{{- end }}

{{/* Labels for every object. */}}
{{- define "fingerpost.labels" -}}
app.kubernetes.io/part-of: fingerpost
{{- end }}

{{/* The labels and annotations of an object. Takes (list ROOT [LABELS [ANNOTATIONS]]). */}}
{{- define "fingerpost.metadata" -}}
{{- $root := first . }}
{{- $own := include "fingerpost.labels" $root | fromYaml -}}
labels:
  {{- merge $own (rest . | first | default dict) $root.Values.commonLabels | toYaml | nindent 2 }}
{{- with merge (dict) (rest . | rest | default list | first | default dict) $root.Values.commonAnnotations }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* Adds commonLabels and commonAnnotations to the objects of a generated YAML stream. Takes (list ROOT TEXT). */}}
{{- define "fingerpost.withCommonMetadata" }}
{{- $root := first . }}
{{- if or $root.Values.commonLabels $root.Values.commonAnnotations }}
{{- range splitList "\n---\n" (last .) }}
{{- with fromYaml . }}
{{- $own := include "fingerpost.metadata" (list $root .metadata.labels .metadata.annotations) | fromYaml }}
---
{{ set . "metadata" (merge $own .metadata) | toYaml }}
{{- end }}
{{- end }}
{{- else }}
{{- last . }}
{{- end }}
{{- end }}

{{/* Resource requests and limits, without those that are null. */}}
{{- define "fingerpost.resources" }}
{{- $resources := dict }}
{{- range $kind, $quantities := . }}
{{- range $name, $quantity := $quantities }}
{{- if not (kindIs "invalid" $quantity) }}
{{- $_ := set $resources $kind (set (get $resources $kind | default dict) $name $quantity) }}
{{- end }}
{{- end }}
{{- end }}
{{- toYaml $resources }}
{{- end }}

{{/* Converts a quantity to a number without a unit. */}}
{{- define "fingerpost.amount" }}
{{- $unit := regexFind "[A-Za-z]+$" (toString .) }}
{{- $decimal := dict "" 1 "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "E" 1e18 }}
{{- $binary := dict "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 "Ei" 0x1p60 }}
{{- mulf (toString . | trimSuffix $unit) (get (merge $decimal $binary) $unit) }}
{{- end }}

{{/* Fails if a request exceeds its limit. Takes (list NAME RESOURCES). */}}
{{- define "fingerpost.checkResources" }}
{{- $resources := include "fingerpost.resources" (last .) | fromYaml }}
{{- range $name, $limit := $resources.limits }}
{{- $request := dig "requests" $name 0 $resources }}
{{- if gt (include "fingerpost.amount" $request | float64) (include "fingerpost.amount" $limit | float64) }}
{{- fail (printf "%s.requests.%s=%v exceeds the limit %v: lower the request, or raise %[1]s.limits.%[2]s" (first $) $name $request $limit) }}
{{- end }}
{{- end }}
{{- end }}

{{/* The agent and controller image. */}}
{{- define "fingerpost.image" -}}
{{- $name := .Values.image.repository | required "image.repository is empty: set it to the repository that you pushed the image to (see docs/operations/install.md), or set platform=kind" }}
{{- if .Values.image.digest }}
{{- printf "%s@%s" $name .Values.image.digest }}
{{- else }}
{{- /* `make chart` sets the version. The chart in the repository has none. */}}
{{- $version := .Chart.AppVersion | eq "0.0.0" | ternary "" .Chart.AppVersion }}
{{- /* YAML and --set read a tag of digits as a number. */}}
{{- $tag := kindIs "string" .Values.image.tag | ternary .Values.image.tag (int64 .Values.image.tag | toString) }}
{{- $tag = $tag | default $version | required "image.tag is empty: set it to the tag of your image" }}
{{- printf "%s:%s" $name $tag }}
{{- end }}
{{- end }}

{{/* The agents' user name in admission requests. */}}
{{- define "fingerpost.agentUser" -}}
system:serviceaccount:{{ .Release.Namespace }}:fingerpost
{{- end }}

{{/*
Non-empty if the cluster has MutatingAdmissionPolicy. Uses API discovery if there is a cluster, and otherwise (helm
template) the Kubernetes version.
*/}}
{{- define "fingerpost.hasMutatingPolicy" -}}
{{- if .Capabilities.APIVersions.Has "v1/Pod" }}
{{- if .Capabilities.APIVersions.Has "admissionregistration.k8s.io/v1/MutatingAdmissionPolicy" }}true{{ end }}
{{- else if semverCompare ">=1.36.0-0" .Capabilities.KubeVersion.Version }}true{{ end }}
{{- end }}

{{/* The injection method: policy, webhook or none. */}}
{{- define "fingerpost.injection" -}}
{{- $policy := include "fingerpost.hasMutatingPolicy" . }}
{{- $method := .Values.injection.method }}
{{- if eq $method "auto" }}
{{- if $policy }}policy{{ else if .Values.controller.enabled }}webhook{{ else }}none{{ end }}
{{- else if and (eq $method "policy") (not $policy) }}
{{- fail "injection.method=policy requires Kubernetes 1.36 or later: set it to auto" }}
{{- else if and (eq $method "webhook") (not .Values.controller.enabled) }}
{{- fail "injection.method=webhook requires controller.enabled=true" }}
{{- else }}{{ $method }}{{ end }}
{{- end }}

{{/* Non-empty if agents serve xDS over TLS. */}}
{{- define "fingerpost.clientsTLS" -}}
{{- $enabled := .Values.clients.tls.enabled }}
{{- if eq (toString $enabled) "auto" }}
{{- $enabled = .Values.controller.enabled }}
{{- end }}
{{- if $enabled }}true{{ end }}
{{- end }}

{{/*
Non-empty if the release contains the AuthorizationPolicy CRD. A release keeps the CRD after the controller is disabled,
so that later upgrades and rollbacks still update it.
*/}}
{{- define "fingerpost.hasCRD" -}}
{{- if .Values.controller.enabled }}true{{ else }}
{{- $crd := lookup "apiextensions.k8s.io/v1" "CustomResourceDefinition" "" "authorizationpolicies.policy.fingerpost.dev" }}
{{- $name := dig "metadata" "annotations" "meta.helm.sh/release-name" "" $crd }}
{{- $namespace := dig "metadata" "annotations" "meta.helm.sh/release-namespace" "" $crd }}
{{- if and (eq $name .Release.Name) (eq $namespace .Release.Namespace) }}true{{ end }}
{{- end }}
{{- end }}

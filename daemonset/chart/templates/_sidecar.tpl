{{- /* Generated from daemonset/injection by go generate. */}}
{{- define "fingerpost.sidecarImage" }}{{ .Values.injection.image | default "docker.io/envoyproxy/envoy:distroless-v1.40.2" }}{{ end }}

{{/* Replaces the placeholders in generated admission policies. Takes (list ROOT TEXT). */}}
{{- define "fingerpost.withSidecarSettings" }}
{{- $resources := (first .).Values.injection.resources }}
{{- $text := last . | replace "SIDECAR-IMAGE" (include "fingerpost.sidecarImage" (first .)) }}
{{- $text = replace "SIDECAR-CPU-REQUEST" (list (($resources).requests).cpu | join "" | default "100m") $text }}
{{- $text = replace "SIDECAR-CPU-LIMIT" (list (($resources).limits).cpu | join "" | default "") $text }}
{{- $text = replace "SIDECAR-MEMORY-REQUEST" (list (($resources).requests).memory | join "" | default "64Mi") $text }}
{{- $text = replace "SIDECAR-MEMORY-LIMIT" (list (($resources).limits).memory | join "" | default "") $text }}
{{- $text }}
{{- end }}

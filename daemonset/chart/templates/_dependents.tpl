{{/*
Fails an upgrade that takes the controller away from pods that use mTLS or xDS over TLS. Pods are listed only for such
an upgrade. Without a cluster, as with Argo CD, and in a rollback, the controller's removal guard denies the change instead.
*/}}
{{- define "fingerpost.checkDependents" }}
{{- $namespace := .Release.Namespace }}
{{- if and (not (include "fingerpost.clientsTLS" .)) (lookup "apps/v1" "Deployment" $namespace "fingerpost-controller") }}
{{- $agents := lookup "apps/v1" "DaemonSet" $namespace "fingerpost" }}
{{- $pods := list }}
{{- range dig "spec" "template" "spec" "volumes" list $agents }}
{{- if eq .name "controller" }}
{{- $pods = (lookup "v1" "Pod" "" "").items }}
{{- end }}
{{- end }}
{{- $dependents := dict }}
{{- range $pod := $pods }}
{{- if not (or $pod.metadata.deletionTimestamp (has $pod.status.phase (list "Succeeded" "Failed"))) }}
{{- $isAgent := and (eq $pod.metadata.namespace $namespace) (eq (dig "spec" "serviceAccountName" "" $pod) "fingerpost") }}
{{- range $pod.spec.volumes }}
{{- /* Both kinds of pod have a token that only the controller can verify. */}}
{{- range dig "projected" "sources" list . }}
{{- if and (eq (dig "serviceAccountToken" "audience" "" .) "fingerpost") (not $isAgent) }}
{{- $_ := set $dependents (printf "%s/%s" $pod.metadata.namespace $pod.metadata.name) true }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- with keys $dependents | sortAlpha }}
{{- $value := $.Values.controller.enabled | ternary "clients.tls.enabled" "controller.enabled" }}
{{- $names := slice . 0 (min (len .) 3) | join ", " }}
{{- if gt (len .) 3 }}
{{- $names = printf "%s and %d more" $names (sub (len .) 3) }}
{{- end }}
{{- fail (printf "%s=false would break running pods that use mTLS or xDS over TLS (%s): set %s=true, or first follow \"Disabling the controller\" in docs/operations/controller.md" $value $names $value) }}
{{- end }}
{{- end }}
{{- end }}

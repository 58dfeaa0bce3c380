{{- /*
Resolves redirect.balanceDetectedPorts to "true" or "". Servers with sessions can rely on unmarked ports being left alone,
so auto enables it only in a cluster that is known to lack Fingerpost. Without a cluster, lookup finds nothing.
*/}}
{{- define "fingerpost.balancesDetectedPorts" }}
{{- $value := toString .Values.redirect.balanceDetectedPorts }}
{{- if eq $value "auto" }}
{{- $agents := lookup "apps/v1" "DaemonSet" .Release.Namespace "fingerpost" }}
{{- if $agents }}
{{- range $agents.spec.template.spec.containers }}
{{- range .env }}
{{- if eq .name "FINGERPOST_BALANCE_DETECTED_PORTS" }}
{{- $value = toString .value }}
{{- end }}
{{- end }}
{{- end }}
{{- else if and (not (lookup "v1" "ServiceAccount" .Release.Namespace "fingerpost")) (include "fingerpost.isLive" .) }}
{{- $value = "true" }}
{{- end }}
{{- end }}
{{- if eq $value "true" }}true{{ end }}
{{- end }}

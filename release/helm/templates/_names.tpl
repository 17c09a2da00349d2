{{- define "ottla.name" -}}
{{ .Release.Name }}{{ if not (contains "ottla" .Release.Name) }}-ottla{{ end }}
{{- end }}

{{/* These are also in fields that an upgrade cannot change, so they hold no version. */}}
{{- define "ottla.labels" -}}
app.kubernetes.io/name: ottla
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{- define "ottla.serviceHost" -}}
{{ include "ottla.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The domain of the pods' names. It also resolves to all pods, ready or not. */}}
{{- define "ottla.podDomain" -}}
{{ include "ottla.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "ottla.authSecret" -}}
{{ .Values.auth.existingSecret | default (printf "%s-auth" (include "ottla.name" .)) }}
{{- end }}

{{- define "ottla.protocol" -}}
{{ if .Values.auth.enabled }}SASL_{{ end }}{{ if .Values.tls.existingSecret }}SSL{{ else }}PLAINTEXT{{ end }}
{{- end }}

{{- define "ottla.httpScheme" -}}
{{ if .Values.tls.existingSecret }}https{{ else }}http{{ end }}
{{- end }}

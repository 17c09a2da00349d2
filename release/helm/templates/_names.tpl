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

{{/* Takes the root context and an external listener. */}}
{{- define "ottla.externalProtocol" -}}
{{- $protocol := include "ottla.protocol" (first .) -}}
{{ if (last .).tlsSecret }}{{ replace "PLAINTEXT" "SSL" $protocol }}{{ else }}{{ $protocol }}{{ end }}
{{- end }}

{{/* `helm upgrade --reuse-values` omits the defaults of a newer chart, so the templates allow for missing values. */}}
{{- define "ottla.mechanisms" -}}
{{ join "," .Values.auth.mechanisms | default "SCRAM-SHA-512" }}
{{- end }}

{{/* A port on which admin can log in, whichever mechanisms the clients have. */}}
{{- define "ottla.adminPort" -}}
{{ include "ottla.mechanisms" . | contains "SCRAM-SHA-512" | ternary 9092 9094 }}
{{- end }}

{{- define "ottla.serviceAccount" -}}
{{- with .Values.serviceAccount -}}
{{ if .name }}{{ .name }}{{ else if .create }}{{ include "ottla.name" $ }}{{ end }}
{{- end }}
{{- end }}

{{- define "ottla.rackKey" -}}
{{ .Values.racks.topologyKey | default "topology.kubernetes.io/zone" }}
{{- end }}

{{/* Empty unless an init container reads the rack from the API server. */}}
{{- define "ottla.rackImage" -}}
{{ if (.Values.racks).enabled }}{{ .Values.racks.kubectlImage | default "" }}{{ end }}
{{- end }}

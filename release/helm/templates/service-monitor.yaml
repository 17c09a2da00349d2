{{- if (.Values.serviceMonitor).enabled }}
{{- $endpoint := deepCopy (.Values.serviceMonitor.endpoint | default dict) }}
{{- /* The supplied alerts expect one job for each cluster, with a name that starts with "ottla". */}}
{{- $job := dict "action" "replace" "targetLabel" "job" "replacement" (printf "ottla/%s/%s" .Release.Namespace .Release.Name) }}
{{- $_ := set $endpoint "relabelings" (prepend ($endpoint.relabelings | default list) $job) }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "ottla.name" . }}
  labels: {{- merge (include "ottla.labels" . | fromYaml) (.Values.serviceMonitor.labels | default dict) | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "ottla.labels" . | nindent 6 }}
  # Only the headless Service has this port, so each pod is scraped once, ready or not.
  endpoints: {{- set $endpoint "port" "metrics" | list | toYaml | nindent 4 }}
{{- end }}

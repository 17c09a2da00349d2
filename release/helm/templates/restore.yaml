{{- if (.Values.backup).url }}
# Outside the pods' revision, a change reaches all waiting pods at their next attempt, and restarts no running one.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "ottla.name" . }}-restore
  labels: {{- include "ottla.labels" . | nindent 4 }}
data:
  options: {{ .Values.backup.restore | default "" | quote }}
{{- end }}

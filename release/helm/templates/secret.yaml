{{- if and .Values.auth.enabled (not .Values.auth.existingSecret) }}
{{- $current := lookup "v1" "Secret" .Release.Namespace (include "ottla.authSecret" .) }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "ottla.authSecret" . }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
  annotations:
    # The volumes outlive the release, and their users keep these passwords.
    helm.sh/resource-policy: keep
# `helm template` cannot read the current passwords. Applying its new ones must fail, not lock the nodes out.
immutable: true
data:
  {{- range list "admin-password" "node-password" }}
  {{ . }}: {{ dig "data" . (randAlphaNum 32 | b64enc) $current | quote }}
  {{- end }}
{{- end }}

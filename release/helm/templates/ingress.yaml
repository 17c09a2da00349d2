{{- with .Values.ingress }}
{{- if .enabled }}
{{- if not $.Values.auth.enabled }}
{{- fail "ingress.enabled needs auth.enabled=true: anyone would have full access" }}
{{- end }}
{{- $host := required "set ingress.host to the console's name, such as kafka.example.com" .host }}
{{- if not (or .tlsSecret .allowPlaintext) }}
{{- fail "passwords would cross the network in the clear: set ingress.tlsSecret or, with TLS in front, ingress.allowPlaintext=true" }}
{{- end }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ include "ottla.name" $ }}
  labels: {{- include "ottla.labels" $ | nindent 4 }}
  {{- with .annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with .className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- with .tlsSecret }}
  tls:
    - hosts: [{{ quote $host }}]
      secretName: {{ quote . }}
  {{- end }}
  rules:
    - host: {{ quote $host }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: {{ include "ottla.name" $ }}
                port: { number: 8081 }
{{- end }}
{{- end }}

{{- $name := include "ottla.name" . }}
{{- range $listenerName, $listener := .Values.externalListeners }}
{{- range $index, $id := prepend (until (int $.Values.nodes) | toStrings) "bootstrap" }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-{{ $listenerName }}-{{ $id }}
  labels: {{- include "ottla.labels" $ | nindent 4 }}
  {{- with $listener.annotations }}
  annotations: {{ toJson . | replace "{id}" $id }}
  {{- end }}
spec:
  type: {{ $listener.type }}
  selector: {{- include "ottla.labels" $ | nindent 4 }}
    {{- if ne $id "bootstrap" }}
    statefulset.kubernetes.io/pod-name: {{ $name }}-{{ $id }}
    {{- end }}
  # A pod that lags in one partition is not ready, but may lead others.
  publishNotReadyAddresses: true
  ports:
    - name: kafka
      port: {{ $listener.port }}
      {{- with $listener.nodePort }}
      nodePort: {{ add . $index }}
      {{- end }}
  {{- with $listener.serviceSpec }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end }}
{{- end }}

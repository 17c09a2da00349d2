{{- /*
Removes brokers. The first job moves their replicas; if it fails, Helm leaves the StatefulSet alone.
The second unregisters them when their pods have stopped. Both can be repeated.
*/}}
{{- $name := include "ottla.name" . }}
{{- $current := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $former := max (dig "spec" "replicas" 0 $current) (int .Values.shrinkFrom) }}
{{- $leaving := untilStep (int (max 3 .Values.nodes)) (int $former) 1 | reverse }}
{{- /* A broker that has never run has no replicas, and a cluster that has not come up cannot say so. */}}
{{- if and $leaving (include "ottla.isStalled" .) }}
{{- range $id := $leaving }}
{{- if not (include "ottla.hasData" (list $ $id)) }}{{ $leaving = without $leaving $id }}{{ end }}
{{- end }}
{{- end }}
{{- if $leaving }}
{{- range $step, $hook := dict "drain" "pre-upgrade" "unregister" "post-upgrade" }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-{{ $step }}
  labels: {{- include "ottla.labels" $ | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $hook }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  template:
    metadata:
      # With the nodes' name, the Services and the disruption budget would select this pod.
      labels:
        app.kubernetes.io/name: ottla-shrink
        app.kubernetes.io/instance: {{ quote $.Release.Name }}
        {{- with $.Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        ottla/admin.properties: | {{- include "ottla.adminProperties" $ | replace "${env:POD_NAME}." "" | nindent 10 }}
    spec:
      {{- include "ottla.podSpec" $ | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: {{ $step }}
          {{- include "ottla.container" $ | nindent 10 }}
          image: {{ quote $.Values.image }}
          resources:
            requests: { cpu: 50m, memory: 128Mi }
            limits: { cpu: 1, memory: 1Gi }
          command: [sh, -ec]
          args:
            - |
              for id in {{ join " " $leaving }}; do
                ottla cluster decommission "$id" --command-config /etc/ottla/config/admin.properties {{- if eq $step "drain" }} --no-wait{{ end }}
              done
          volumeMounts: {{- include "ottla.loginMounts" $ | nindent 12 }}
      volumes:
        - name: config
          downwardAPI:
            items:
              - path: admin.properties
                fieldRef: { fieldPath: "metadata.annotations['ottla/admin.properties']" }
        {{- include "ottla.loginVolumes" $ | trim | nindent 8 }}
{{- end }}
{{- end }}

{{/* The fields that the pods of nodes and of jobs share. */}}
{{- define "ottla.podSpec" -}}
# A Service named ottla or kafka would set variables that look like settings.
enableServiceLinks: false
automountServiceAccountToken: false
{{- with include "ottla.serviceAccount" . }}
serviceAccountName: {{ quote . }}
{{- end }}
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- range $key, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- with $value }}
{{ $key }}: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}

{{/* The fields that all containers share. */}}
{{- define "ottla.container" -}}
{{- with .Values.imagePullPolicy -}}
imagePullPolicy: {{ . }}
{{ end -}}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}

{{/* What a command needs in order to log in. */}}
{{- define "ottla.loginMounts" -}}
- { name: config, mountPath: /etc/ottla/config, readOnly: true }
{{- if .Values.auth.enabled }}
- { name: auth, mountPath: /etc/ottla/auth, readOnly: true }
{{- end }}
{{- if .Values.tls.existingSecret }}
- { name: tls, mountPath: /etc/ottla/tls, readOnly: true }
{{- end }}
{{- end }}

{{- define "ottla.loginVolumes" -}}
{{- if .Values.auth.enabled }}
- name: auth
  secret: { secretName: {{ include "ottla.authSecret" . | quote }} }
{{- end }}
{{- with .Values.tls.existingSecret }}
- name: tls
  secret: { secretName: {{ quote . }} }
{{- end }}
{{- end }}

{{/* The fields that the broker and its restore share, so that both have the same settings. */}}
{{- define "ottla.nodeContainer" -}}
{{ include "ottla.container" . }}
image: {{ required "set image: build the release's Dockerfile and push it to your registry" .Values.image | quote }}
resources: {{- toYaml .Values.resources | nindent 2 }}
{{- $sources := .Values.extraEnvFrom | default list }}
{{- with (.Values.backup).existingSecret }}
{{- $sources = append $sources (dict "secretRef" (dict "name" .)) }}
{{- end }}
{{- with $sources }}
envFrom: {{- toYaml . | nindent 2 }}
{{- end }}
volumeMounts:
  - { name: data, mountPath: /var/lib/ottla }
  - { name: tmp, mountPath: /tmp }
  {{- include "ottla.loginMounts" . | nindent 2 }}
  {{- range $name, $listener := .Values.externalListeners }}
  {{- if .tlsSecret }}
  - { name: tls-{{ $name }}, mountPath: /etc/ottla/tls-{{ $name }}, readOnly: true }
  {{- end }}
  {{- end }}
  {{- if .Values.secretSettings }}
  - { name: secret-settings, mountPath: /etc/ottla/secrets, readOnly: true }
  {{- end }}
  {{- with .Values.extraVolumeMounts }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end }}

{{- define "ottla.nodeEnv" -}}
{{- $host := printf "$(POD_NAME).%s" (include "ottla.podDomain" .) -}}
- name: POD_NAME
  valueFrom:
    fieldRef: { fieldPath: metadata.name }
- name: OTTLA_NODE_ID
  valueFrom:
    fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" }
- name: OTTLA_ADVERTISED_LISTENERS
  value: CLIENT://{{ $host }}:9092,CONTROLLER://{{ $host }}:9093,INTERNAL://{{ $host }}:9094
{{- if not (hasKey .Values.settings "ottla.http.advertised.url") }}
# A consumer instance of the REST Proxy lives on one node.
- name: OTTLA_HTTP_ADVERTISED_URL
  value: {{ include "ottla.httpScheme" . }}://{{ $host }}:8081
{{- end }}
{{- if .Values.externalListeners }}
- name: HOST_IP
  valueFrom:
    fieldRef: { fieldPath: status.hostIP }
{{- end }}
{{- if (.Values.racks).enabled }}
- name: OTTLA_BROKER_RACK
  valueFrom:
    fieldRef: { fieldPath: "metadata.labels['{{ include "ottla.rackKey" . }}']" }
{{- end }}
{{- with .Values.extraEnv }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* Runs ottla with the settings that differ between pods. It omits their number, so that scaling restarts none. */}}
{{- define "ottla.script" -}}
set -e
if [ "$OTTLA_NODE_ID" -ge 3 ]; then
  export OTTLA_PROCESS_ROLES=broker
  export OTTLA_LISTENERS={{ (include "ottla.fixedSettings" . | fromYaml).listeners | replace "CONTROLLER://:9093," "" }}
  OTTLA_ADVERTISED_LISTENERS=${OTTLA_ADVERTISED_LISTENERS/CONTROLLER:*:9093,/}
fi
{{- if include "ottla.rackImage" . }}
read -r OTTLA_BROKER_RACK < /tmp/rack
: "${OTTLA_BROKER_RACK:?this machine lacks the label {{ include "ottla.rackKey" . }}}"
{{- else if (.Values.racks).enabled }}
: "${OTTLA_BROKER_RACK:?Kubernetes has not copied {{ include "ottla.rackKey" . }} from the machine to this pod: set racks.kubectlImage}"
{{- end }}
{{- if .Values.externalListeners }}
case $HOST_IP in *:*) HOST_IP="[$HOST_IP]" ;; esac
{{- end }}
{{- range $name, $listener := .Values.externalListeners }}
{{- $host := .host | default "${HOST_IP}" | replace "{id}" "${OTTLA_NODE_ID}" }}
{{- $port := .advertisedPort | default .port }}
{{- if and .nodePort (not .advertisedPort) }}
{{- $port = printf "$((%d + OTTLA_NODE_ID))" (add1 .nodePort) }}
{{- end }}
OTTLA_ADVERTISED_LISTENERS="$OTTLA_ADVERTISED_LISTENERS,{{ upper $name }}://{{ $host }}:{{ $port }}"
{{- end }}
exec /usr/bin/ottla "$@"
{{- end }}

{{/* The affinity of the nodes, and their spread over the racks. */}}
{{- define "ottla.placement" -}}
{{- $selector := dict "matchLabels" (include "ottla.labels" . | fromYaml) }}
{{- $affinity := deepCopy (.Values.affinity | default dict) }}
{{- with .Values.antiAffinityTopologyKey }}
{{- $required := "requiredDuringSchedulingIgnoredDuringExecution" }}
{{- $terms := append (dig "podAntiAffinity" $required list $affinity) (dict "topologyKey" . "labelSelector" $selector) }}
{{- $affinity = mergeOverwrite $affinity (dict "podAntiAffinity" (dict $required $terms)) }}
{{- end }}
{{- with $affinity }}
affinity: {{- toYaml . | nindent 2 }}
{{- end }}
{{- if .Values.topologySpreadConstraints }}
topologySpreadConstraints: {{- toYaml .Values.topologySpreadConstraints | nindent 2 }}
{{- else if (.Values.racks).enabled }}
topologySpreadConstraints:
  # An even spread of all pods could still put two voters into one zone.
  - topologyKey: {{ include "ottla.rackKey" . }}
    maxSkew: 1
    whenUnsatisfiable: DoNotSchedule
    nodeTaintsPolicy: Honor
    labelSelector: {{- toYaml $selector | nindent 6 }}
      matchExpressions:
        - { key: apps.kubernetes.io/pod-index, operator: In, values: ["0", "1", "2"] }
  - topologyKey: {{ include "ottla.rackKey" . }}
    maxSkew: 1
    whenUnsatisfiable: ScheduleAnyway
    labelSelector: {{- toYaml $selector | nindent 6 }}
{{- end }}
{{- end }}

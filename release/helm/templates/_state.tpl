{{/* What the chart reads from the cluster. `lookup` finds nothing under `helm template`. */}}

{{- define "ottla.valuesChecksum" -}}
{{ list .Chart.Version .Values | toJson | sha256sum }}
{{- end }}

{{/*
Not empty if this upgrade changes a release that has not come up: no pod is ready, and most voters
have not been since their container started. A pod that has been ready may only be catching up.
*/}}
{{- define "ottla.isStalled" -}}
{{- $name := include "ottla.name" . }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $voters := min 3 .spec.replicas }}
{{- $down := 0 }}
{{- $isAnyReady := false }}
{{- range $id := until (int .spec.replicas) }}
  {{- $pod := lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $name $id) }}
  {{- $startedAt := "" }}
  {{- range dig "status" "containerStatuses" list $pod }}
    {{- if eq .name "ottla" }}{{ $startedAt = dig "state" "running" "startedAt" "" . }}{{ end }}
  {{- end }}
  {{- $wasReady := false }}
  {{- range dig "status" "conditions" list $pod }}
    {{- if eq .type "Ready" }}
      {{- $isAnyReady = or $isAnyReady (eq .status "True") }}
      {{- $wasReady = and $startedAt (gt (.lastTransitionTime | default "") $startedAt) }}
    {{- end }}
  {{- end }}
  {{- if and (lt $id 3) (not $wasReady) }}{{ $down = add1 $down }}{{ end }}
{{- end }}
{{- $hasChanged := ne (dig "metadata" "annotations" "ottla/values" "" .) (include "ottla.valuesChecksum" $) }}
{{- if and $hasChanged (not $isAnyReady) (gt (mul 2 $down) $voters) }}true{{ end }}
{{- end }}
{{- end }}

{{/* Takes the root context and a node id. Not empty if that node's volume may hold data. */}}
{{- define "ottla.hasData" -}}
{{- $root := first . }}
{{- $name := printf "%s-%d" (include "ottla.name" $root) (last .) }}
{{- with lookup "v1" "PersistentVolumeClaim" $root.Release.Namespace (print "data-" $name) }}
{{- $pod := lookup "v1" "Pod" $root.Release.Namespace $name }}
{{- $hasRun := ne (dig "status" "phase" "Pending" $pod) "Pending" }}
{{- range concat (dig "status" "initContainerStatuses" list $pod) (dig "status" "containerStatuses" list $pod) }}
  {{- $hasRun = or $hasRun (not (.state).waiting) (.lastState).terminated }}
{{- end }}
{{- /* Some storage classes bind at once. The pod for which the claim was made has had no predecessor. */}}
{{- $isFirstPod := false }}
{{- if and $pod (not .spec.dataSource) (not .spec.dataSourceRef) }}
  {{- $isFirstPod = le (sub (include "ottla.createdAt" $pod) (include "ottla.createdAt" .)) 2 }}
{{- end }}
{{- if or $hasRun (and .spec.volumeName (not $isFirstPod)) }}true{{ end }}
{{- end }}
{{- end }}

{{- define "ottla.createdAt" -}}
{{ toDate "2006-01-02T15:04:05Z07:00" .metadata.creationTimestamp | unixEpoch }}
{{- end }}

{{- /*
Lets a corrected install come up. Helm deletes what has the name of a hook before it creates the hook,
and the hook afterwards. So these hooks only delete, and need neither an image nor further rights.
*/}}
{{- define "ottla.deletingHook" -}}
helm.sh/hook: pre-install,pre-upgrade
helm.sh/hook-weight: {{ quote . }}
helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
{{- end }}
{{- $name := include "ottla.name" . }}
{{- $current := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $keepsClaims := ne (dig "spec" "persistentVolumeClaimRetentionPolicy" "whenDeleted" "" $current) "Delete" }}
{{- $replaces := and .Release.IsUpgrade $keepsClaims (include "ottla.isStalled" .) }}

{{- /* A rolling update waits for its first pod, which cannot become ready without a second. */}}
{{- if $replaces }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  annotations: {{- include "ottla.deletingHook" 1 | nindent 4 }}
spec:
  replicas: 0
  serviceName: {{ $name }}-nodes
  selector:
    matchLabels: { app.kubernetes.io/name: ottla-replace }
  template:
    metadata:
      labels: { app.kubernetes.io/name: ottla-replace }
    spec:
      {{- include "ottla.podSpec" . | nindent 6 }}
      containers:
        - name: unused
          {{- include "ottla.container" . | nindent 10 }}
          image: {{ quote .Values.image }}
{{- end }}

{{- /* A claim that has never got a volume would keep its mistaken class or size. */}}
{{- if or $replaces (not $current) }}
{{- $class := .Values.storage.className | default "" }}
{{- $formerClass := $class }}
{{- range dig "spec" "volumeClaimTemplates" list $current }}
{{- $formerClass = .spec.storageClassName | default "" }}
{{- end }}
{{- range $id := until (int .Values.nodes) }}
{{- with lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-%d" $name $id) }}
{{- $isOurs := eq (dig "metadata" "labels" "app.kubernetes.io/instance" "" .) $.Release.Name }}
{{- $isEmpty := not (or .spec.volumeName .spec.selector .spec.dataSource .spec.dataSourceRef) }}
{{- $hasOtherClass := or (ne $class $formerClass) (and $class (ne $class (.spec.storageClassName | default ""))) }}
{{- if and $isOurs $isEmpty (or $hasOtherClass (ne .spec.resources.requests.storage $.Values.storage.size)) }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ .metadata.name }}
  annotations: {{- include "ottla.deletingHook" 2 | nindent 4 }}
spec:
  accessModes: [ReadWriteOnce]
  # No volume is provisioned or matches.
  storageClassName: ""
  selector:
    matchLabels: { app.kubernetes.io/name: ottla-replace }
  resources:
    requests: { storage: {{ $.Values.storage.size }} }
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Refuses values and upgrades that cannot work. `lookup` finds nothing under `helm template`. */}}
{{- $name := include "ottla.name" . }}
{{- if gt (len $name) 52 }}
{{- fail (printf "choose a shorter release name: a StatefulSet named %s, with over 52 characters, gets no pods" $name) }}
{{- end }}
{{- if and .Values.auth.existingSecret (not .Values.auth.enabled) }}
{{- fail "auth.existingSecret needs auth.enabled=true" }}
{{- end }}

{{- /* The passwords are inserted into a list and into JAAS strings, without escaping. */}}
{{- with and .Values.auth.existingSecret (lookup "v1" "Secret" .Release.Namespace .Values.auth.existingSecret) }}
{{- $secret := . }}
{{- range list "admin-password" "node-password" }}
{{- if not (dig "data" . "" $secret | b64dec | regexMatch `^[^\s,"\\]+$`) }}
{{- fail (printf "the Secret %s needs the key %s, without spaces, line breaks, commas, quotes or backslashes" $secret.metadata.name .) }}
{{- end }}
{{- end }}
{{- end }}

{{- /* The volumes tell the size of the quorum also after an uninstall or a `kubectl scale`. */}}
{{- if and (eq (int .Values.nodes) 1) (lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-1" $name)) }}
{{- fail (printf "set nodes=3: the volume claim data-%s-1 belongs to a cluster of three, in which one node has no quorum" $name) }}
{{- end }}

{{- if and (gt (int .Values.nodes) 1) (not .Values.allowOutage) }}
{{- $unready := list }}
{{- range $id := until (int .Values.nodes) }}
  {{- $pod := lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $name $id) }}
  {{- $isReady := false }}
  {{- range dig "status" "conditions" list $pod }}
    {{- $isReady = or $isReady (and (eq .type "Ready") (eq .status "True")) }}
  {{- end }}
  {{- if or (not $isReady) (dig "metadata" "deletionTimestamp" "" $pod) }}
    {{- $unready = append $unready $id }}
  {{- else if ne (dig "metadata" "annotations" "ottla/protocol" "" $pod) (include "ottla.protocol" $) }}
    {{- fail "nodes with and without TLS or logins cannot reach each other: upgrade with --set allowOutage=true, then delete all pods at once" }}
  {{- end }}
{{- end }}
{{- /* A rolling update begins with pod 2, whatever the state of the others. With two down, there is no service to protect. */}}
{{- if and (eq (len $unready) 1) (not (has 2 $unready)) }}
{{- fail (printf "pod %s-%d is not ready, so restarting another would interrupt the service: wait for it, or use --set allowOutage=true" $name (first $unready)) }}
{{- end }}
{{- end }}

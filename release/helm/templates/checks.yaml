{{- /* Refuses values and upgrades that cannot work. `lookup` finds nothing under `helm template`. */}}
{{- $name := include "ottla.name" . }}
{{- if gt (len $name) 52 }}
{{- fail (printf "choose a shorter release name: a StatefulSet named %s, with over 52 characters, gets no pods" $name) }}
{{- end }}
{{- if and .Values.auth.existingSecret (not .Values.auth.enabled) }}
{{- fail "auth.existingSecret needs auth.enabled=true" }}
{{- end }}
{{- if eq (int .Values.nodes) 2 }}
{{- fail "set nodes to 1, or to 3 or more: two nodes stop when either fails" }}
{{- end }}
{{- if and (eq (int .Values.nodes) 1) (gt (int .Values.shrinkFrom) 1) }}
{{- fail "set nodes=3 or more: a cluster cannot shrink below its three voters" }}
{{- end }}
{{- range $key, $_ := include "ottla.labels" . | fromYaml }}
{{- if hasKey ($.Values.podLabels | default dict) $key }}
{{- fail (printf "remove %s from podLabels: the chart sets it" $key) }}
{{- end }}
{{- end }}
{{- if and (.Values.serviceAccount).annotations (not (.Values.serviceAccount).create) }}
{{- fail "serviceAccount.annotations needs serviceAccount.create=true" }}
{{- end }}
{{- if and (include "ottla.rackImage" .) (not (include "ottla.serviceAccount" .)) }}
{{- fail "racks.kubectlImage needs serviceAccount.create=true or serviceAccount.name" }}
{{- end }}

{{- with .Values.backup }}
{{- if and (or .restore .existingSecret) (not .url) }}
{{- fail "backup.restore and backup.existingSecret need backup.url" }}
{{- end }}
{{- /* With an age such as 10m, each pod would choose another point. */}}
{{- if and .restore (not (regexMatch `^--confirm \d+( --time \d{4}-\d\d-\d\dT[\d:.]+(Z|[+-][\d:]+)| --skip-damaged)*$` .restore)) }}
{{- fail "write backup.restore as `--confirm N`, which `--time 2026-01-31T18:30:00Z` and `--skip-damaged` may follow" }}
{{- end }}
{{- end }}

{{- $ports := list 8081 9092 9093 9094 9404 }}
{{- range $listener, $_ := .Values.externalListeners }}
  {{- $problem := "" }}
  {{- if has $listener (list "client" "controller" "internal" "kafka" "http" "metrics") }}
    {{- $problem = "this name is taken" }}
  {{- else if has (int .port) $ports }}
    {{- $problem = "its port is taken" }}
  {{- else if gt (len (printf "%s-%s-bootstrap" $name $listener)) 63 }}
    {{- $problem = "choose a shorter name, because those of its Services would have over 63 characters" }}
  {{- else if eq (eq .type "NodePort") (empty .nodePort) }}
    {{- $problem = "set nodePort with the type NodePort, and only then" }}
  {{- else if and (or .advertisedPort (not .nodePort)) (not (contains "{id}" (.host | default ""))) }}
    {{- $problem = "set a host with {id} in it, because each node needs its own address" }}
  {{- else if and .mechanisms (not $.Values.auth.enabled) }}
    {{- $problem = "mechanisms needs auth.enabled=true" }}
  {{- else if and (eq .type "LoadBalancer") (not $.Values.auth.enabled) (not (.serviceSpec).loadBalancerSourceRanges) }}
    {{- $problem = "anyone would have full access: set auth.enabled=true or serviceSpec.loadBalancerSourceRanges" }}
  {{- else if and (eq .type "LoadBalancer") (not (or .tlsSecret $.Values.tls.existingSecret .allowPlaintext)) }}
    {{- $problem = "records would cross the network in the clear: set tlsSecret, or allowPlaintext=true" }}
  {{- end }}
  {{- with $problem }}
    {{- fail (printf "externalListeners.%s: %s" $listener .) }}
  {{- end }}
  {{- $ports = append $ports (int .port) }}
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
{{- if eq (int .Values.nodes) 1 }}
{{- $current := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $settings := dig "spec" "template" "metadata" "annotations" "ottla/server.properties" "" $current }}
{{- $isAlone := regexMatch `(?m)^controller\.quorum\.voters=[^,\n]+$` $settings }}
{{- range $id := list 1 2 }}
{{- if and (not $isAlone) (include "ottla.hasData" (list $ $id)) }}
{{- fail (printf "set nodes=3: the volume claim data-%s-%d belongs to a cluster of three, in which one node has no quorum. To start anew without its data, uninstall, and delete the claims of all nodes" $name $id) }}
{{- end }}
{{- end }}
{{- end }}

{{- if and (gt (int .Values.nodes) 1) (not .Values.allowOutage) }}
{{- $unready := list }}
{{- $restartsAnotherFirst := false }}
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
  {{- else if $unready }}
    {{- $restartsAnotherFirst = true }}
  {{- end }}
{{- end }}
{{- /* A rolling update begins with the last pod, whatever the state of the others. With two voters down, there is no service to protect. */}}
{{- $unreadyVoters := sub (len $unready) (len (without $unready 0 1 2)) }}
{{- if and $restartsAnotherFirst (lt $unreadyVoters 2) }}
{{- fail (printf "pod %s-%d is not ready, so restarting another would interrupt the service: wait for it, or use --set allowOutage=true" $name (first $unready)) }}
{{- end }}
{{- end }}

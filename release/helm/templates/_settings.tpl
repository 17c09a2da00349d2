{{/* The settings that the rest of the chart depends on, as YAML. */}}
{{- define "ottla.fixedSettings" -}}
{{- $protocol := include "ottla.protocol" . }}
{{- $voters := list }}
{{- range $id := until (int (min 3 .Values.nodes)) }}
{{- $voters = append $voters (printf "%d@%s-%d.%s:9093" $id (include "ottla.name" $) $id (include "ottla.podDomain" $)) }}
{{- end }}
{{- $listeners := list "CLIENT://:9092" "CONTROLLER://:9093" "INTERNAL://:9094" }}
{{- $protocols := list (print "CLIENT:" $protocol) (print "CONTROLLER:" $protocol) (print "INTERNAL:" $protocol) }}
{{- range $name, $listener := .Values.externalListeners }}
{{- $listeners = append $listeners (printf "%s://:%d" (upper $name) (int .port)) }}
{{- $protocols = append $protocols (printf "%s:%s" (upper $name) (include "ottla.externalProtocol" (list $ .))) }}
{{- if $.Values.auth.enabled }}
listener.name.{{ $name }}.sasl.enabled.mechanisms: {{ join "," .mechanisms | default (include "ottla.mechanisms" $) }}
{{- end }}
{{- if .tlsSecret }}
listener.name.{{ $name }}.ssl.keystore.type: PEM
listener.name.{{ $name }}.ssl.keystore.key: ${dir:/etc/ottla/tls-{{ $name }}:tls.key}
listener.name.{{ $name }}.ssl.keystore.certificate.chain: ${dir:/etc/ottla/tls-{{ $name }}:tls.crt}
{{- end }}
{{- end }}
process.roles: broker,controller
controller.quorum.voters: {{ join "," $voters }}
controller.listener.names: CONTROLLER
inter.broker.listener.name: INTERNAL
listeners: {{ join "," $listeners }}
listener.security.protocol.map: {{ join "," $protocols }}
log.dirs: /var/lib/ottla/data
ottla.http.listener: {{ include "ottla.httpScheme" . }}://:8081
ottla.metrics.listener: ":9404"
config.providers: env,dir
config.providers.env.class: org.apache.kafka.common.config.provider.EnvVarConfigProvider
config.providers.dir.class: org.apache.kafka.common.config.provider.DirectoryConfigProvider
{{- with (.Values.backup).url }}
ottla.remote.url: {{ quote . }}
ottla.backup.enable: true
{{- end }}
{{- if .Values.auth.enabled }}
authorizer.class.name: org.apache.kafka.metadata.authorizer.StandardAuthorizer
ottla.scram.bootstrap.users: admin=${dir:/etc/ottla/auth:admin-password}
sasl.enabled.mechanisms: SCRAM-SHA-512
{{- if ne (include "ottla.mechanisms" .) "SCRAM-SHA-512" }}
listener.name.client.sasl.enabled.mechanisms: {{ include "ottla.mechanisms" . }}
{{- end }}
sasl.mechanism.controller.protocol: SCRAM-SHA-512
sasl.mechanism.inter.broker.protocol: SCRAM-SHA-512
{{- range list "controller" "internal" }}
listener.name.{{ . }}.scram-sha-512.sasl.jaas.config: {{ include "ottla.login" "node" }}
{{- end }}
{{- end }}
{{- if .Values.tls.existingSecret }}
ssl.keystore.type: PEM
ssl.keystore.key: ${dir:/etc/ottla/tls:tls.key}
ssl.keystore.certificate.chain: ${dir:/etc/ottla/tls:tls.crt}
ssl.truststore.type: PEM
ssl.truststore.location: /etc/ottla/tls/ca.crt
{{- end }}
{{- end }}

{{/* The settings that the value `settings` may replace, as YAML. */}}
{{- define "ottla.defaultSettings" -}}
{{- $service := printf "%s.%s" (include "ottla.name" .) .Release.Namespace }}
ottla.http.allowed.hosts: {{ $service }},{{ $service }}.svc,{{ include "ottla.serviceHost" . }}
{{- if not .Values.auth.enabled }}
authorizer.class.name: ""
{{- end }}
{{- if gt (int .Values.nodes) 1 }}
default.replication.factor: 3
min.insync.replicas: 2
{{- end }}
{{- end }}

{{/* The JAAS configuration of the given user. */}}
{{- define "ottla.login" -}}
org.apache.kafka.common.security.scram.ScramLoginModule required username="{{ . }}" password="${dir:/etc/ottla/auth:{{ . }}-password}";
{{- end }}

{{- define "ottla.serverProperties" -}}
{{- $fixed := include "ottla.fixedSettings" . | fromYaml }}
{{- $variables := list "node.id" "advertised.listeners" }}
{{- if (.Values.racks).enabled }}
{{- $variables = append $variables "broker.rack" }}
{{- end }}
{{- $given := deepCopy (.Values.settings | default dict) }}
{{- range $key, $_ := .Values.secretSettings }}
{{- if hasKey $given $key }}
{{- fail (printf "%s is in both settings and secretSettings" $key) }}
{{- end }}
{{- $_ := set $given $key (printf "${dir:/etc/ottla/secrets:%s}" $key) }}
{{- end }}
{{- if .Values.auth.enabled }}
{{- $users := append (get $given "super.users" | toString | splitList ";") "User:admin" }}
{{- $_ := set $given "super.users" ($users | compact | uniq | join ";") }}
{{- end }}
{{- $settings := merge (include "ottla.defaultSettings" . | fromYaml) $fixed }}
{{- range $key, $value := $given }}
{{- if or (hasKey $fixed $key) (has $key $variables) }}
{{- fail (printf "remove %s from settings: the chart sets it" $key) }}
{{- end }}
{{- $_ := set $settings $key $value }}
{{- end }}
{{- range $key, $value := $settings }}
{{- /* JSON's escapes are valid in a property file, and JSON prints large numbers without an exponent. */}}
{{ $key }}={{ toRawJson $value | trimPrefix "\"" | trimSuffix "\"" }}
{{- end }}
{{- end }}

{{/* The client settings for commands that run in a pod. */}}
{{- define "ottla.adminProperties" -}}
bootstrap.servers=${env:POD_NAME}.{{ include "ottla.podDomain" . }}:{{ include "ottla.adminPort" . }}
security.protocol={{ include "ottla.protocol" . }}
config.providers=env,dir
config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider
config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider
{{- if .Values.auth.enabled }}
sasl.mechanism=SCRAM-SHA-512
sasl.jaas.config={{ include "ottla.login" "admin" }}
{{- end }}
{{- if .Values.tls.existingSecret }}
ssl.truststore.type=PEM
ssl.truststore.location=/etc/ottla/tls/ca.crt
{{- end }}
{{- end }}

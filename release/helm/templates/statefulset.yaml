{{- $backupUrl := (.Values.backup).url }}
{{- $rackImage := include "ottla.rackImage" . }}
{{- $hasScript := or (gt (int .Values.nodes) 3) (.Values.racks).enabled .Values.externalListeners $backupUrl -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "ottla.name" . }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
  annotations:
    ottla/values: {{ include "ottla.valuesChecksum" . | quote }}
spec:
  replicas: {{ .Values.nodes }}
  serviceName: {{ include "ottla.name" . }}-nodes
  # No node becomes ready alone, so none may wait for another. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "ottla.labels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "ottla.labels" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        ottla/protocol: {{ include "ottla.protocol" . }}
        # Unlike a ConfigMap, these belong to the pod's revision: a bad setting reaches only the pod that was updated.
        ottla/server.properties: | {{- include "ottla.serverProperties" . | trim | nindent 10 }}
        ottla/admin.properties: | {{- include "ottla.adminProperties" . | nindent 10 }}
        {{- if $hasScript }}
        ottla/run.sh: | {{- include "ottla.script" . | nindent 10 }}
        {{- end }}
    spec:
      {{- include "ottla.podSpec" . | nindent 6 }}
      {{- include "ottla.placement" . | trim | nindent 6 }}
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds | default 120 }}
      {{- if or .Values.initContainers $rackImage $backupUrl }}
      initContainers:
        {{- with .Values.initContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- if $rackImage }}
        - name: rack
          {{- include "ottla.container" . | nindent 10 }}
          image: {{ quote $rackImage }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          command: [sh, -c]
          args:
            - >-
              kubectl get node "$MACHINE" --cache-dir /tmp/kubectl
              -o 'jsonpath={.metadata.labels.{{ include "ottla.rackKey" . | replace "." "\\." }}}{"\n"}' > /tmp/rack
          env:
            - name: MACHINE
              valueFrom:
                fieldRef: { fieldPath: spec.nodeName }
          volumeMounts:
            - { name: tmp, mountPath: /tmp }
            - { name: api-access, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true }
        {{- end }}
        {{- if $backupUrl }}
        # This also keeps a cluster that has lost its volumes from starting empty.
        - name: restore
          {{- include "ottla.nodeContainer" . | nindent 10 }}
          command: [bash, -c]
          args:
            - exec bash /etc/ottla/config/run.sh restore "$BACKUP_URL" /etc/ottla/config/server.properties --if-needed $RESTORE_OPTIONS
          env:
            {{- include "ottla.nodeEnv" . | nindent 12 }}
            - name: BACKUP_URL
              value: {{ quote $backupUrl }}
            - name: RESTORE_OPTIONS
              valueFrom:
                configMapKeyRef: { name: {{ include "ottla.name" . }}-restore, key: options, optional: true }
        {{- end }}
      {{- end }}
      containers:
        - name: ottla
          {{- include "ottla.nodeContainer" . | nindent 10 }}
          {{- /* Unlike bash, the image's sh drops variables with a dot or a hyphen in their name. */}}
          command: {{ if $hasScript }}[bash, /etc/ottla/config/run.sh]{{ else }}[/usr/bin/ottla]{{ end }}
          args: [start, /etc/ottla/config/server.properties]
          env: {{- include "ottla.nodeEnv" . | nindent 12 }}
          ports:
            - { name: kafka, containerPort: 9092 }
            - { name: controller, containerPort: 9093 }
            - { name: internal, containerPort: 9094 }
            - { name: http, containerPort: 8081 }
            - { name: metrics, containerPort: 9404 }
            {{- range $name, $listener := .Values.externalListeners }}
            - { name: {{ quote $name }}, containerPort: {{ .port }} }
            {{- end }}
          # This passes during log recovery and without a quorum, so no startup probe is needed.
          livenessProbe:
            httpGet: { path: /healthz, port: 9404 }
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /syncz, port: 9404 }
            # Evictions ignore minReadySeconds, and so do the updates of many Kubernetes versions.
            initialDelaySeconds: {{ .Values.dnsCacheSeconds }}
            periodSeconds: 2
            timeoutSeconds: 5
        {{- with .Values.extraContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        - name: tmp
          emptyDir: {}
        - name: config
          downwardAPI:
            items:
              - path: server.properties
                fieldRef: { fieldPath: "metadata.annotations['ottla/server.properties']" }
              - path: admin.properties
                fieldRef: { fieldPath: "metadata.annotations['ottla/admin.properties']" }
              {{- if $hasScript }}
              - path: run.sh
                fieldRef: { fieldPath: "metadata.annotations['ottla/run.sh']" }
              {{- end }}
        {{- include "ottla.loginVolumes" . | trim | nindent 8 }}
        {{- range $name, $listener := .Values.externalListeners }}
        {{- with .tlsSecret }}
        - name: tls-{{ $name }}
          secret: { secretName: {{ quote . }} }
        {{- end }}
        {{- end }}
        {{- with .Values.secretSettings }}
        - name: secret-settings
          projected:
            sources:
              {{- range $setting, $source := . }}
              - secret:
                  name: {{ quote .name }}
                  items: [{ key: {{ quote .key }}, path: {{ quote $setting }} }]
              {{- end }}
        {{- end }}
        {{- if $rackImage }}
        # Only the init container gets the token, because the broker's connectors can read files.
        - name: api-access
          projected:
            sources:
              - serviceAccountToken: { path: token }
              - configMap:
                  name: kube-root-ca.crt
                  items: [{ key: ca.crt, path: ca.crt }]
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}

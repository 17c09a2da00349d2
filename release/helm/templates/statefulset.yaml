{{- $host := printf "$(POD_NAME).%s" (include "ottla.podDomain" .) -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "ottla.name" . }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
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
      annotations:
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        ottla/protocol: {{ include "ottla.protocol" . }}
        # Unlike a ConfigMap, these belong to the pod's revision: a bad setting reaches only the pod that was updated.
        ottla/server.properties: | {{- include "ottla.serverProperties" . | trim | nindent 10 }}
        ottla/admin.properties: | {{- include "ottla.adminProperties" . | nindent 10 }}
    spec:
      # A Service named ottla or kafka would set variables that look like settings.
      enableServiceLinks: false
      automountServiceAccountToken: false
      # A clean stop fsyncs all logs, which spares the next start a recovery.
      terminationGracePeriodSeconds: 120
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- range $key, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" }}
      {{- with $value }}
      {{ $key }}: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- end }}
      {{- with .Values.antiAffinityTopologyKey }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: {{ . }}
              labelSelector:
                matchLabels: {{- include "ottla.labels" $ | nindent 18 }}
      {{- end }}
      containers:
        - name: ottla
          image: {{ required "set image: build the release's Dockerfile and push it to your registry" .Values.image | quote }}
          command: [/usr/bin/ottla]
          args: [start, /etc/ottla/config/server.properties]
          env:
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
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - { name: kafka, containerPort: 9092 }
            - { name: controller, containerPort: 9093 }
            - { name: internal, containerPort: 9094 }
            - { name: http, containerPort: 8081 }
            - { name: metrics, containerPort: 9404 }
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
          resources: {{- toYaml .Values.resources | nindent 12 }}
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - { name: data, mountPath: /var/lib/ottla }
            - { name: tmp, mountPath: /tmp }
            - { name: config, mountPath: /etc/ottla/config, readOnly: true }
            {{- if .Values.auth.enabled }}
            - { name: auth, mountPath: /etc/ottla/auth, readOnly: true }
            {{- end }}
            {{- if .Values.tls.existingSecret }}
            - { name: tls, mountPath: /etc/ottla/tls, readOnly: true }
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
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
        {{- if .Values.auth.enabled }}
        - name: auth
          secret: { secretName: {{ include "ottla.authSecret" . | quote }} }
        {{- end }}
        {{- with .Values.tls.existingSecret }}
        - name: tls
          secret: { secretName: {{ quote . }} }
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

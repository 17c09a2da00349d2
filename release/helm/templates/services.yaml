apiVersion: v1
kind: Service
metadata:
  name: {{ include "ottla.name" . }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
spec:
  selector: {{- include "ottla.labels" . | nindent 4 }}
  ports:
    - { name: kafka, port: 9092 }
    - { name: {{ include "ottla.httpScheme" . }}, port: 8081 }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "ottla.name" . }}-nodes
  labels: {{- include "ottla.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # The nodes must find each other before they can become ready.
  publishNotReadyAddresses: true
  selector: {{- include "ottla.labels" . | nindent 4 }}
  ports:
    - { name: kafka, port: 9092 }
    - { name: controller, port: 9093 }
    - { name: internal, port: 9094 }
    - { name: metrics, port: 9404 }

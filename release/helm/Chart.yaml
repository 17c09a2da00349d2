apiVersion: v2
name: ottla
description: A Kafka-compatible broker with a schema registry, connectors and a web console
version: 0.4.0
# The node id comes from the label apps.kubernetes.io/pod-index.
kubeVersion: ">=1.28.0-0"

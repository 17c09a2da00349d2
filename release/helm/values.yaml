# Required, with its tag. No image is published: build the release's Dockerfile and push it to your registry.
image: ""
imagePullSecrets: []

# 1 or 3. One node can later grow to three, but not the reverse.
nodes: 3

auth:
  # SCRAM-SHA-512 logins and ACLs. Without them, whoever reaches a pod has full access.
  enabled: true
  # A Secret with the keys admin-password and node-password, of letters and digits. If empty, the chart generates one.
  existingSecret: ""

tls:
  # A Secret with the keys tls.crt, tls.key and ca.crt. If set, all ports but that of the metrics use TLS.
  existingSecret: ""

# Broker settings, such as `log.retention.hours: 72`.
settings: {}

# The volume of each node. Kubernetes does not let an upgrade change these values.
storage:
  size: 10Gi
  # If empty, the cluster's default class.
  className: ""

# The broker sizes its buffers to fit the memory limit.
resources:
  requests:
    cpu: 250m
    memory: 1Gi
  limits:
    memory: 1Gi

# No two pods run where this node label has the same value. If empty, they may share a machine.
antiAffinityTopologyKey: kubernetes.io/hostname
nodeSelector: {}
tolerations: []
podAnnotations: {}

# Further variables and files of the container, such as the passwords of connectors.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  # Otherwise every start waits while the kubelet opens each file to the group.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault

clusterDomain: cluster.local
# How long DNS may return a pod's former address. A new pod is not ready before that.
dnsCacheSeconds: 30

# Permits an upgrade that would interrupt the service. Pass it with --set; --reuse-values would keep it.
allowOutage: false

# Required, with its tag. No image is published: run `docker build .`, and push the image to your registry.
image: ""
imagePullPolicy: ""
imagePullSecrets: []

# 1, or 3 and more. The first three are the voters, so a cluster cannot shrink below that.
# Lower it with `helm upgrade`, which first moves the replicas away. `kubectl scale` and `helm rollback` do not.
nodes: 3
# Only for Argo CD and other tools that apply `helm template`: the former `nodes`, while you lower that.
shrinkFrom: 0

auth:
  # Logins and ACLs. Without them, whoever reaches a pod has full access.
  enabled: true
  # A Secret with the keys admin-password and node-password, of letters and digits. If empty, the chart generates one.
  existingSecret: ""
  # For clients: SCRAM-SHA-512, SCRAM-SHA-256, OAUTHBEARER or PLAIN. The last two need their broker settings.
  mechanisms: [SCRAM-SHA-512]

tls:
  # A Secret with the keys tls.crt, tls.key and ca.crt. If set, all ports but that of the metrics use TLS.
  existingSecret: ""

# Listeners for clients outside Kubernetes, by name. Each gets a Service for every pod, and one for bootstrapping.
# In `host` and `annotations`, {id} stands for the node id, or for "bootstrap".
externalListeners: {}
#  public:
#    type: LoadBalancer            # or NodePort, or ClusterIP behind your own gateway
#    port: 9095
#    host: kafka-{id}.example.com  # with NodePort, the default is the address of the pod's machine
#    advertisedPort: 443           # only if a gateway changes the port
#    nodePort: 30090               # only with NodePort: for bootstrapping; node 0 gets the next port, and so on
#    tlsSecret: public-tls         # with tls.crt and tls.key; the default is tls.existingSecret
#    allowPlaintext: true          # permits a LoadBalancer without either of those
#    mechanisms: [SCRAM-SHA-256]   # the default is auth.mechanisms
#    annotations:
#      external-dns.alpha.kubernetes.io/hostname: kafka-{id}.example.com
#    serviceSpec:
#      loadBalancerSourceRanges: [192.0.2.0/24]

# Publishes the console, the schema registry and the HTTP API. It needs auth.enabled.
ingress:
  enabled: false
  host: ""
  # If empty, the cluster's default class.
  className: ""
  # A Secret with tls.crt and tls.key.
  tlsSecret: ""
  # Permits an Ingress without that. Unless TLS ends in front of it, passwords cross the network in the clear.
  allowPlaintext: false
  # With tls.existingSecret, these must tell your controller that the Service speaks HTTPS.
  annotations: {}

# Broker settings, such as `log.retention.hours: 72`. Those in `super.users` are added to admin.
settings: {}
# Broker settings whose values are in Secrets, without a final line break. They are read when a pod starts.
secretSettings: {}
#  ottla.http.oidc.client.secret: { name: console-login, key: client-secret }

backup:
  # s3://BUCKET/PREFIX, with one prefix for each cluster.
  url: ""
  # A Secret with the AWS_* variables, unless the service account has a role.
  existingSecret: ""
  # After the loss of all volumes: "--confirm N", as the pods' log says. "--time T" and "--skip-damaged" may follow.
  restore: ""

racks:
  # Makes each pod's zone its rack, and spreads the pods over the zones.
  enabled: false
  topologyKey: topology.kubernetes.io/zone
  # Needed before Kubernetes 1.35, or for another key: an image with sh and kubectl, which reads the machine's label.
  # The service account then gets the right to read nodes.
  kubectlImage: ""

serviceAccount:
  create: false
  # If empty, the name of the StatefulSet with `create`, and otherwise the namespace's default account.
  name: ""
  annotations: {}

# For the Prometheus Operator.
serviceMonitor:
  enabled: false
  labels: {}
  # Further fields of the endpoint, such as `interval`.
  endpoint: {}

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
# Applies in addition to that.
affinity: {}
# These replace the constraints of `racks`, which existing volumes do not meet if two voters share a zone.
topologySpreadConstraints: []
priorityClassName: ""
nodeSelector: {}
tolerations: []
podLabels: {}
podAnnotations: {}
# A clean stop fsyncs all logs, which spares the next start a recovery.
terminationGracePeriodSeconds: 120
initContainers: []
extraContainers: []

# Further variables and files of the container, such as the passwords of connectors.
extraEnv: []
extraEnvFrom: []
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

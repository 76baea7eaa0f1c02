# sizegate as a Deployment behind one Service. Every value with its default; values.schema.json says what is allowed.

image:
  repository: sizegate
  # The chart's appVersion if empty.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Without autoscaling. Two, so that a node may go at any time.
replicas: 2

# Where the brokers are: `cluster.bootstrap_servers`. Required.
bootstrapServers: []

listener:
  # The port of clients' bootstrap.servers, at the Service and in the pod.
  port: 9092
  # The host clients are told for every broker. If empty, the Service's name in the cluster's DNS.
  advertisedHost: ""
  # One port for each broker: the n-th of nodeIds is at firstNodePort + n. List every id that may ever exist.
  firstNodePort: 9093
  nodeIds: 0-9
  # Or one port for all brokers, told apart by the name in the TLS hello; needs tls.secret. Then advertisedHost,
  # firstNodePort and nodeIds are not used.
  sni:
    bootstrap: ""
    node: ""            # b{node_id}.kafka.example.com
    advertisedPort: 0   # 0: the port above
  # A secret of type kubernetes.io/tls, as cert-manager makes it. Renewed certificates are reloaded live.
  tls:
    secret: ""
    # Clients must bring a certificate by the secret's ca.crt.
    clientCertificates: false

# TLS to the brokers.
clusterTls:
  enabled: false
  # A secret with ca.crt, and tls.crt and tls.key where the brokers ask for a certificate.
  secret: ""
  clientCertificate: false

# The control plane's own credentials; without them limits that are `inherit` may be unknown.
adminSasl:
  # PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512; empty: none.
  mechanism: ""
  username: ""
  # A secret with the key `password`.
  secret: ""

# A bearer token for the page and /api/v1. Set config.admin.metrics_require_token to protect /metrics too; the
# ServiceMonitor presents the token. Health checks need none.
adminToken:
  # A secret with the key `token`.
  secret: ""

# Everything else of the config file (config/sizegate.yaml in the repository), as it is: mode, limits, rules,
# families, memory, … It goes over what the chart makes of the values above.
config:
  mode: observe

# More environment, volumes and mounts.
env: []
extraVolumes: []
extraVolumeMounts: []

# A container without a CPU limit is not throttled. A memory request or limit that is left out follows
# config.memory.budget by the formula in docs/sizing.md: 768Mi by default, and 1280Mi with config.claim_check.
# `limits: null` sets no limit. A limit of less than the budget plus 128 MiB is refused, because the kernel would
# kill the process before the budget takes effect.
resources:
  requests: {cpu: 250m}
  limits: {}

service:
  type: ClusterIP
  annotations: {}
  loadBalancerSourceRanges: []
  # Local keeps the client's address with a load balancer; Cluster spreads evenly.
  externalTrafficPolicy: ""

autoscaling:
  enabled: false
  minReplicas: 2
  maxReplicas: 10
  # Connections are long: a new replica gets load only as clients connect again. Scale early, and rarely down.
  targetCpuPercent: 60
  scaleDownStabilizationSeconds: 600

podDisruptionBudget:
  enabled: true
  maxUnavailable: 1

# For the Prometheus operator.
serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}
prometheusRule:
  enabled: false
  labels: {}

networkPolicy:
  enabled: false
  # Who may connect as a client, and who may scrape: peers as in a NetworkPolicy. Empty: everybody.
  clients: []
  monitoring: []
  # The ports brokers listen at; [] leaves all egress open.
  brokerPorts: [9092]
  # The ports of the claim check's object store. If empty: 443 and the port of the store's endpoint, unless the store
  # is a folder. If credentials come from the node's metadata service, list its port too: [443, 80].
  storePorts: []

# Seconds before SIGTERM in which the Service stops sending clients here, and for what is in flight after it.
preStopSeconds: 5
drainSeconds: 25

serviceAccount:
  create: true
  name: ""
  annotations: {}

podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
affinity: {}
# Over nodes and zones, as far as that goes.
topologySpread: true
priorityClassName: ""

# Default values. The chart runs sizegate as a Deployment behind one Service. values.schema.json defines the valid values.

image:
  # Push the image to a registry that your cluster can pull from, and name it here.
  repository: sizegate
  # Defaults to the chart's appVersion.
  tag: ""
  # For example, sha256:0123…. It overrides the tag.
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Number of pods when autoscaling is disabled. With two, sizegate stays available when a node fails or is drained.
replicas: 2

# Addresses of the Kafka brokers (`cluster.bootstrap_servers`). Required.
bootstrapServers: []

listener:
  # The port that clients use in bootstrap.servers. The Service and the pod use the same number.
  port: 9092
  # The host name that sizegate advertises for every broker. Defaults to the Service's DNS name.
  advertisedHost: ""
  # Each broker gets its own port, in the order of nodeIds and starting at firstNodePort. Include the IDs of brokers
  # that you may add later.
  firstNodePort: 9093
  nodeIds: 0-9
  # For brokers whose IDs keep growing: open this many ports, and give each broker firstNodePort + ID mod nodePortCount.
  # nodeIds is then ignored. Cloud load balancers limit the number of ports, often to 50 or 100.
  nodePortCount: 0
  # The first broker port that clients are told, if it differs from firstNodePort. The Service exposes the advertised
  # ports. With service.type NodePort they are also its node ports, so choose a free range within 30000-32767.
  # Kubernetes assigns 30000-30085 last.
  advertisedFirstNodePort: 0
  # Alternatively, serve all brokers on one port and route by the TLS server name (SNI). This requires tls.secret.
  # advertisedHost, firstNodePort and nodeIds are then ignored.
  sni:
    bootstrap: ""
    node: ""            # For example, b{node_id}.kafka.example.com
    advertisedPort: 0   # 0 means listener.port
  # TLS for client connections.
  tls:
    # A Secret of type kubernetes.io/tls, such as cert-manager creates. Renewed certificates are loaded without a restart.
    secret: ""
    # Require client certificates that are signed by the Secret's ca.crt.
    clientCertificates: false

# TLS for connections to the brokers.
clusterTls:
  enabled: false
  # A Secret with the key ca.crt.
  secret: ""
  # Present the Secret's tls.crt and tls.key to the brokers.
  clientCertificate: false

# SASL credentials for the control plane, which reads topic and broker limits. If the brokers require SASL and these are
# missing, sizegate cannot resolve limits that are set to `inherit`. For OAUTHBEARER and Amazon MSK IAM, leave this
# section empty, set config.cluster.admin.sasl, and mount its files with extraVolumes.
adminSasl:
  # PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512. Leave it empty to disable SASL.
  mechanism: ""
  username: ""
  # A Secret with the key `password`.
  secret: ""

# A bearer token for the page and /api/v1. Without it, they answer only `kubectl port-forward`, the other replicas and
# config.admin.trusted_networks. Set config.admin.metrics_require_token to protect /metrics too; the ServiceMonitor
# presents the token. Health checks do not need it.
adminToken:
  # A Secret with the key `token`.
  secret: ""

# Any other key of the configuration file, such as mode, limits, rules, families or memory; see
# docs/reference/configuration.md. These keys override the ones that the chart generates from the values above.
#
# Running pods reload policy changes, such as mode, limits and rules. If you change a key that cannot be reloaded, such
# as the bootstrap servers, `helm upgrade` replaces the pods, and the old ones keep their configuration until then.
config:
  mode: observe

# Before an installation or upgrade, a pod runs `sizegate check` with the new configuration. If it fails, Helm prints its
# log and changes nothing. The pod mounts the same Secrets and volumes as a replica, so they must already exist.
validation:
  # Disable the hook if an injector adds files through podAnnotations, which this pod does not get, or if Argo CD creates
  # the Secrets in the same sync.
  enabled: true
  # The pod fails after this time, for example if a Secret is missing. The default is below Helm's timeout of 5 minutes.
  activeDeadlineSeconds: 240

# Additional arguments of `sizegate run`, environment variables, volumes and volume mounts.
extraArgs: []
env: []
envFrom: []
extraVolumes: []
extraVolumeMounts: []

# There is no CPU limit by default, which avoids throttling. sizegate stays within limits.memory, which defaults to
# 768Mi, or 1280Mi with config.claim_check; see docs/performance.md#memory. The request defaults to the limit.
# A limit also bounds the socket buffers, so that slow consumers cannot get the pod killed. A connection then carries
# about 180 kB per round trip, except for 12 consumers that need more. For more, see docs/performance.md#socket-buffers.
# `limits: null` removes the limit.
resources:
  requests: {cpu: 250m}
  limits: {}

service:
  type: ClusterIP
  annotations: {}
  loadBalancerSourceRanges: []
  # With a load balancer, Local preserves the client's address and Cluster distributes connections more evenly.
  externalTrafficPolicy: ""
  # The node port for listener.port. With 0, Kubernetes chooses one.
  bootstrapNodePort: 0

# A CronJob that runs `claim gc --apply` with the replicas' configuration, environment, volumes and service account.
# Objects with `lifetime: reference` do not expire, so they need it.
gc:
  enabled: false
  schedule: "17 3 * * *"
  # For example, [--gone-topics, --trash-for, 3d].
  extraArgs: []
  # A Job that takes longer is stopped and fails, so that it cannot block later ones. 0 removes the limit.
  activeDeadlineSeconds: 82800
  # Defaults to the resources of a replica.
  resources: {}
  # Additions for this pod only, such as the config_file and credentials of each of config.claim_check.mirrors.
  env: []
  extraVolumes: []
  extraVolumeMounts: []
  podAnnotations: {}
  # Additional ports that networkPolicy lets this pod connect to, such as those of the mirrors' brokers.
  egressPorts: []

# A CronJob that runs `divert list` with the replicas' configuration, environment, volumes and service account. Its Job fails
# while diverted records wait for a redrive, so alert on that; see docs/diverting.md#scheduling-a-reminder.
divertList:
  enabled: false
  schedule: "47 8 * * *"
  # For example, [--max-rate, 20MiB].
  extraArgs: []
  # A Job that takes longer is stopped and fails, so that it cannot block later ones. 0 removes the limit.
  activeDeadlineSeconds: 82800
  # Defaults to the resources of a replica.
  resources: {}
  podAnnotations: {}

autoscaling:
  enabled: false
  minReplicas: 2
  maxReplicas: 10
  # Kafka connections are long-lived, so a new replica receives load only as clients reconnect. Scale up early and
  # scale down slowly.
  targetCpuPercent: 60
  scaleDownStabilizationSeconds: 600

podDisruptionBudget:
  enabled: true
  maxUnavailable: 1

# These two resources require the Prometheus Operator. By default, kube-prometheus-stack selects them only with
# `labels: {release: ITS_RELEASE_NAME}`.
serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}
prometheusRule:
  enabled: false
  labels: {}

networkPolicy:
  enabled: false
  # NetworkPolicy peers that may connect to the Kafka ports (clients) and the admin port (monitoring). An empty list
  # allows all sources.
  clients: []
  monitoring: []
  # The brokers' ports. Those of config.cluster.admin.bootstrap_servers are added. An empty list allows all egress.
  brokerPorts: [9092]
  # The ports of the claim check's object stores. Defaults to 443 and the ports of their endpoints, or to none for
  # file:// stores. If credentials come from the node's metadata service, include its port: [443, 80].
  storePorts: []
  # The ports that the control plane needs to get a token. Defaults to the port of the OAuth token endpoint, or to 443
  # (AWS STS) for Amazon MSK IAM. EKS Pod Identity and the node's metadata service need [80].
  loginPorts: []

# The delay before SIGTERM, during which the Service stops sending new connections to the pod.
preStopSeconds: 5
# The maximum time to finish in-flight requests after SIGTERM.
drainSeconds: 25

serviceAccount:
  create: true
  name: ""
  # For example, eks.amazonaws.com/role-arn for IAM roles for service accounts (IRSA).
  annotations: {}

# These override the chart's defaults, which meet the restricted Pod Security Standard with user 65532. null removes a
# default. OpenShift assigns the user itself, and needs `{runAsUser: null, runAsGroup: null, fsGroup: null}`.
podSecurityContext: {}
securityContext: {}

podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
affinity: {}
# Spread the pods across nodes and zones where possible. This adds a preferred podAntiAffinity, unless `affinity` has one.
topologySpread: true
priorityClassName: ""

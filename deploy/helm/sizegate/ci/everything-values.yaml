bootstrapServers: ["kafka-0.kafka:9093", "kafka-1.kafka:9093"]
image: {repository: registry.example/sizegate, tag: 0.22.0, pullPolicy: Always, pullSecrets: [{name: registry}]}
listener:
  port: 9092
  advertisedHost: kafka.example.com
  firstNodePort: 9100
  nodeIds: 0-2,100-102
  tls: {secret: sizegate-tls, clientCertificates: true}
clusterTls: {enabled: true, secret: kafka-client, clientCertificate: true}
adminSasl: {mechanism: SCRAM-SHA-512, username: sizegate, secret: sizegate-kafka}
adminToken: {secret: sizegate-admin}
config:
  mode: enforce
  admin: {metrics_require_token: true}
  memory: {budget: 1GiB}
  rules:
    - name: orders
      topics: [orders, "orders.*"]
      clients: {client_ids: ["checkout-*"]}
      limits: {record_bytes: 64KiB}
env: [{name: SIZEGATE_LOG, value: debug}]
extraVolumes: [{name: scratch, emptyDir: {}}]
extraVolumeMounts: [{name: scratch, mountPath: /scratch}]
service: {type: LoadBalancer, externalTrafficPolicy: Local, loadBalancerSourceRanges: [10.0.0.0/8], annotations: {example.com/lb: internal}}
autoscaling: {enabled: true, minReplicas: 3, maxReplicas: 12}
serviceMonitor: {enabled: true, interval: 15s, labels: {release: prometheus}}
prometheusRule: {enabled: true, labels: {release: prometheus}}
networkPolicy:
  enabled: true
  clients: [{namespaceSelector: {matchLabels: {kafka-clients: "true"}}}]
  monitoring: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]
  brokerPorts: [9093]
serviceAccount: {create: true, annotations: {example.com/role: sizegate}}
podAnnotations: {example.com/a: b}
podLabels: {team: kafka}
nodeSelector: {kubernetes.io/arch: arm64}
tolerations: [{key: kafka, operator: Exists}]
priorityClassName: high

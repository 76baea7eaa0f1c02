# Runs sizegate in front of a Strimzi cluster, with a dedicated listener, a user with the required ACLs, and network
# policies that prevent clients from bypassing the proxy.
#
#   kubectl -n kafka apply -f deploy/kubernetes/strimzi.yaml
#   helm -n kafka install sizegate deploy/helm/sizegate --wait \
#     --set 'bootstrapServers={events-kafka-bootstrap:9094}' \
#     --set clusterTls.enabled=true,clusterTls.secret=events-cluster-ca-cert \
#     --set adminSasl.mechanism=SCRAM-SHA-512,adminSasl.username=sizegate,adminSasl.secret=sizegate
#
# Requires Strimzi 0.49 or newer (API version v1). The example assumes a cluster named `events` and client pods labelled
# `kafka-client: "true"`. Push the sizegate image to a registry that your cluster can pull from, and set
# image.repository (see docs/deployment.md#container).
#
# Add these settings to your Kafka resource:
#
#   spec:
#     kafka:
#       authorization: {type: simple}
#       listeners:
#         - name: sizegate          # SASL passes through, so clients authenticate as themselves.
#           port: 9094
#           type: internal
#           tls: true
#           authentication: {type: scram-sha-512}
#           networkPolicyPeers:     # Only sizegate, its `helm test` and its CronJobs can reach this port.
#             - podSelector:
#                 matchExpressions:
#                   - key: app.kubernetes.io/name
#                     operator: In
#                     values: [sizegate, sizegate-test, sizegate-gc, sizegate-divert-list]
#
# Strimzi stores its CA certificate in the Secret `events-cluster-ca-cert` under the key ca.crt, as clusterTls.secret expects.
---
# The control plane's principal. Strimzi writes its password to the Secret `sizegate` under the key `password`.
apiVersion: kafka.strimzi.io/v1
kind: KafkaUser
metadata:
  name: sizegate
  labels: {strimzi.io/cluster: events}
spec:
  authentication: {type: scram-sha-512}
  authorization:
    type: simple
    acls:
      # List topics and read their limits, for `batch_bytes: inherit`, families, `check --cluster` and `explain`.
      - resource: {type: topic, name: "*", patternType: literal}
        operations: [Describe, DescribeConfigs]
      # Read the ACLs that deny a host, and the brokers' default limits and socket.request.max.bytes.
      - resource: {type: cluster}
        operations: [Describe, DescribeConfigs]
      # Write refusals to a topic. Required only if you set `refusals.topic`.
      - resource: {type: topic, name: sizegate-refusals, patternType: literal}
        operations: [Write]
      # Read stored batches. Required only for the topics that you check with `sizegate scan`.
      #- resource: {type: topic, name: "*", patternType: literal}
      #  operations: [Read]
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaTopic
metadata:
  name: sizegate-refusals
  labels: {strimzi.io/cluster: events}
spec:
  partitions: 1
  replicas: 3
  config:
    retention.ms: 604800000
    min.insync.replicas: 2
---
# Only clients can reach the Kafka ports, and only the monitoring namespace and the other replicas can reach the admin port.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: sizegate
spec:
  podSelector: {matchLabels: {app.kubernetes.io/name: sizegate}}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector: {matchLabels: {kafka-client: "true"}}
          namespaceSelector: {}
      ports:
        - {port: 9092, protocol: TCP}
        - {port: 9093, endPort: 9102, protocol: TCP}
    - from:
        - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}
        - podSelector: {matchLabels: {app.kubernetes.io/name: sizegate}}
      ports: [{port: 9644, protocol: TCP}]

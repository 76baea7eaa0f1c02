bootstrapServers: ["kafka:9092"]
listener: {advertisedHost: kafka.example.com, nodePortCount: 10, advertisedFirstNodePort: 19093}
service: {type: LoadBalancer}
adminSasl: {mechanism: SCRAM-SHA-512, username: sizegate, secret: sizegate-kafka}
config:
  mode: enforce
  listener:
    proxy_protocol: {trusted_networks: [10.0.0.0/24]}
  claim_check:
    store: file:///claims/by-age
    reference_store: file:///claims/by-reference
    keys: [{id: k1, secret_file: /etc/sizegate-claim-keys/k1}]
    mirrors: [{cluster_id: west, config_file: /etc/sizegate-mirrors/west.yaml}]
  rules:
    - {name: rows, topics: ["rows.*"], limits: {record_bytes: 64KiB}, action: offload, offload: {lifetime: reference}}
    - {name: logs, topics: [logs], limits: {record_bytes: 256KiB}, action: divert}
env: [{name: SIZEGATE_LOG, value: info}]
extraVolumes:
  - {name: claim-keys, secret: {secretName: sizegate-claim-keys, defaultMode: 288}}
  - {name: claims, persistentVolumeClaim: {claimName: sizegate-claims}}
extraVolumeMounts:
  - {name: claim-keys, mountPath: /etc/sizegate-claim-keys, readOnly: true}
  - {name: claims, mountPath: /claims}
podLabels: {team: kafka}
networkPolicy: {enabled: true}
gc:
  enabled: true
  extraArgs: [--gone-topics, --trash-for, 3d]
  env: [{name: WEST_PASSWORD, valueFrom: {secretKeyRef: {name: west, key: password}}}]
  extraVolumes: [{name: mirrors, configMap: {name: sizegate-mirrors}}]
  extraVolumeMounts: [{name: mirrors, mountPath: /etc/sizegate-mirrors, readOnly: true}]
  egressPorts: [9094]
divertList:
  enabled: true
  extraArgs: [--max-rate, 20MiB]

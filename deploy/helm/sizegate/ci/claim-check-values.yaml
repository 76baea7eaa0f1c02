bootstrapServers: ["kafka:9092"]
config:
  mode: enforce
  claim_check:
    store: s3://claims/sizegate
    store_options:
      endpoint: http://127.0.0.1:9000
      allow_http: true
      region: us-east-1
      access_key_id: example
      secret_access_key: example
    keys: [{id: k1, secret_file: /etc/sizegate-claim-keys/k1}]
  rules:
    - {name: scans, topics: ["scans.*"], limits: {record_bytes: 64KiB}, action: offload}
extraVolumes: [{name: claim-keys, secret: {secretName: sizegate-claim-keys, defaultMode: 288}}]
extraVolumeMounts: [{name: claim-keys, mountPath: /etc/sizegate-claim-keys, readOnly: true}]
networkPolicy: {enabled: true}

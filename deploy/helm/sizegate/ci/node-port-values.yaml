bootstrapServers: ["b-1.msk.example.com:9096"]
listener: {advertisedHost: nodes.example.com, nodePortCount: 20, advertisedFirstNodePort: 30001}
service: {type: NodePort, bootstrapNodePort: 30000}
clusterTls: {enabled: true}
config:
  cluster:
    admin:
      bootstrap_servers: ["b-1.msk.example.com:9098"]
      sasl: {mechanism: OAUTHBEARER, aws_msk_iam: {region: eu-west-1}}
serviceAccount: {annotations: {eks.amazonaws.com/role-arn: "arn:aws:iam::111122223333:role/sizegate"}}
networkPolicy: {enabled: true, brokerPorts: [9096]}

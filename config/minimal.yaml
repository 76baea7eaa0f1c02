# yaml-language-server: $schema=sizegate.schema.json
#
# The smallest configuration. sizegate enforces each topic's own max.message.bytes and explains every refusal.
# Clients connect to localhost:19092. sizegate.yaml in this directory lists all other keys.
cluster:
  bootstrap_servers: [localhost:9092]

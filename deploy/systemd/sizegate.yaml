# Configuration of the sizegate service. config/sizegate.yaml in sizegate's documentation directory lists every key.
#
# Validate a change:  sizegate check --config /etc/sizegate/sizegate.yaml
# Apply it:           systemctl reload sizegate (changes to `cluster` and `listener` need a restart)
#
# All users can read this file. Keep passwords and keys in separate files; see `systemctl cat sizegate`.

cluster:
  bootstrap_servers: [localhost:9092]

# By default, only clients on this machine can connect, at localhost:19092. To accept remote clients:
#listener:
#  bind: 0.0.0.0:19092
#  advertised_host: sizegate.example.com

# `observe` reports violations and forwards the records. `enforce` refuses them.
mode: observe

#limits:
#  record_bytes: 64KiB

#!/usr/bin/env bash
# end-to-end.sh SIZEGATE [ROUNDS] [SECONDS]   runs EndToEnd.java against Kafka: directly, through HAProxy and through sizegate
#
# Every connection uses TLS. `scripts/bench.sh java` builds sizegate and calls this script.
set -euo pipefail
sizegate=$(realpath "${1:?usage: end-to-end.sh SIZEGATE [ROUNDS] [SECONDS]}")
rounds=${2:-5}
seconds=${3:-2}
cd "$(dirname "$0")/.."
# shellcheck source=scripts/lib.sh
. scripts/lib.sh
PATH=$PATH:/usr/sbin
need_java
need haproxy haproxy
need openssl openssl

version=4.4.0
jars=$(scripts/install/kafka-libs.sh $version client)
dir=$(mktemp -d)
pids=()
clean_up() {
    for pid in "${pids[@]}"; do end_process "$pid"; done
    rm -rf "$dir"
}
trap clean_up EXIT

# The first two ports are the broker's plaintext and controller listeners. HAProxy cannot rewrite addresses, so the
# broker has a second TLS listener that advertises HAProxy's port.
first=$(free_ports 8)
direct=$((first + 2)) behind_haproxy=$((first + 3)) haproxy_port=$((first + 4)) sizegate_port=$((first + 5))

openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2 -subj /CN=localhost \
    -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE \
    -keyout "$dir/tls.key" -out "$dir/tls.crt" 2>/dev/null
cat "$dir/tls.key" "$dir/tls.crt" >"$dir/tls.pem"

scripts/kafka/kafka-properties.sh "$dir" "$first"
sed -i -e "/^listeners=/s|\$|,DIRECT://127.0.0.1:$direct,HAPROXY://127.0.0.1:$behind_haproxy|" \
    -e "/^advertised.listeners=/s|\$|,DIRECT://127.0.0.1:$direct,HAPROXY://127.0.0.1:$haproxy_port|" \
    -e '/^listener.security.protocol.map=/s|$|,DIRECT:SSL,HAPROXY:SSL|' "$dir/server.properties"
cat >>"$dir/server.properties" <<PROPERTIES
ssl.keystore.type=PEM
ssl.keystore.location=$dir/tls.pem
ssl.cipher.suites=TLS_AES_128_GCM_SHA256
PROPERTIES
# The tests' JVM options disable the optimising compiler, without which TLS is very slow.
KAFKA_HEAP=1g KAFKA_JAVA_OPTS="-XX:TieredStopAtLevel=4 -XX:ReservedCodeCacheSize=240m" \
    scripts/kafka/kafka-node.sh $version "$dir" >"$dir/kafka.log" 2>&1 </dev/null &
kafka=$!
pids=("$kafka")
wait_for_line "$dir/kafka.log" "Kafka Server started" "$kafka"

cat >"$dir/haproxy.cfg" <<CONFIG
global
    nbthread $(nproc)
    maxconn 100
defaults
    mode tcp
    timeout connect 5s
    timeout client 10m
    timeout server 10m
listen kafka
    bind 127.0.0.1:$haproxy_port ssl crt $dir/tls.pem
    server broker 127.0.0.1:$behind_haproxy ssl verify required ca-file $dir/tls.crt
CONFIG
haproxy -db -f "$dir/haproxy.cfg" </dev/null &
haproxy=$!

cat >"$dir/sizegate.yaml" <<CONFIG
cluster:
  bootstrap_servers: [127.0.0.1:$direct]
  tls: {ca_file: $dir/tls.crt}
listener:
  bind: 127.0.0.1:$sizegate_port
  advertised_host: 127.0.0.1
  node_ports: {first: $((first + 6)), node_ids: "1"}
  tls: {cert_file: $dir/tls.crt, key_file: $dir/tls.key}
rules:
  - {name: orders, topics: [orders], limits: {record_bytes: 64KiB, uncompressed_bytes: 4MiB}, action: reject}
admin: {bind: 127.0.0.1:$((first + 7))}
CONFIG
"$sizegate" run --config "$dir/sizegate.yaml" >"$dir/sizegate.log" 2>&1 </dev/null &
proxy=$!
pids=("$proxy" "$haproxy" "$kafka")
wait_for_line "$dir/sizegate.log" "127.0.0.1:$sizegate_port" "$proxy"

timeout 540 java -Xmx1g -Dorg.slf4j.simpleLogger.defaultLogLevel=error -cp "$jars/*" benches/EndToEnd.java \
    "$dir/tls.crt" "$rounds" "$seconds" "$direct" "$haproxy_port" "$haproxy" "$sizegate_port" "$proxy" </dev/null

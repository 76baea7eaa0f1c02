#!/usr/bin/env bash
# start.sh SIZEGATE [ARGUMENTS]   starts Kafka, HAProxy and sizegate, and runs measure.py with the arguments.
#
# `scripts/bench.sh clients` builds sizegate and calls this script. distance.sh calls it with these variables:
#
#   BROKER_HOST       the broker's address; such a broker lets the kernel size its socket buffers
#   BROKER_LAUNCHER   the command that starts a program on that host
#   PROXIES           each sizegate's name, memory limit and, unless it is SIZEGATE, its program: "NAME,LIMIT[,PROGRAM];…"
#   MEASURE           the program to run in place of measure.py
set -euo pipefail
sizegate=$(realpath "${1:?usage: start.sh SIZEGATE [ARGUMENTS]}")
shift
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/lib.sh
. scripts/lib.sh
PATH=$PATH:/usr/sbin
need_java
need haproxy haproxy
need openssl openssl
jars=$(scripts/install/kafka-libs.sh $latest_kafka client)
python=$(scripts/install/python-env.sh)
host=${BROKER_HOST:-127.0.0.1}
read -ra launcher <<<"${BROKER_LAUNCHER:-}"
IFS=';' read -ra proxies <<<"${PROXIES:-sidecar,128MiB;no limit,none}"

# The broker's log stays in memory if 4 GB are free there, because writing it to a disk would dominate the variation.
if [ "$(df --output=avail /dev/shm 2>/dev/null | tail -1)" -gt 4000000 ] 2>/dev/null; then TMPDIR=${TMPDIR:-/dev/shm}; fi
dir=$(mktemp -d -p "${TMPDIR:-/tmp}")
pids=()
clean_up() {
    for pid in "${pids[@]}"; do end_process "$pid"; done
    rm -rf "$dir"
}
trap clean_up EXIT

# start LOG TEXT COMMAND...   starts a process, and waits until its log contains the text.
start() {
    "${@:3}" >"$dir/$1.log" 2>&1 </dev/null &
    pids=($! "${pids[@]}")
    wait_for_line "$dir/$1.log" "$2" $!
}

openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2 -subj /CN=localhost \
    -addext "subjectAltName=IP:$host" -addext basicConstraints=critical,CA:FALSE \
    -keyout "$dir/tls.key" -out "$dir/tls.crt" 2>/dev/null
cat "$dir/tls.key" "$dir/tls.crt" >"$dir/tls.pem"

# HAProxy cannot rewrite addresses, so the broker has three more listeners that advertise HAProxy's ports.
plain=$(free_ports $((9 + 6 * ${#proxies[@]})))
tls=$((plain + 2)) behind_plain=$((plain + 3)) behind_tls=$((plain + 4)) haproxy_plain=$((plain + 5)) haproxy_tls=$((plain + 6))
behind_splicing=$((plain + 7)) haproxy_splicing=$((plain + 8))
at=://$host near=://127.0.0.1
scripts/kafka/kafka-properties.sh "$dir" "$plain"
[ -z "${BROKER_HOST:-}" ] || printf 'socket.%s.buffer.bytes=-1\n' send receive >>"$dir/server.properties"
sed -i -e "s/127.0.0.1/$host/g" -e "/^listeners=/s|\$|,TLS$at:$tls,HAPROXY_PLAIN$at:$behind_plain,HAPROXY_TLS$at:$behind_tls,SPLICING$at:$behind_splicing|" \
    -e "/^advertised.listeners=/s|\$|,TLS$at:$tls,HAPROXY_PLAIN$near:$haproxy_plain,HAPROXY_TLS$near:$haproxy_tls,SPLICING$near:$haproxy_splicing|" \
    -e '/^listener.security.protocol.map=/s|$|,TLS:SSL,HAPROXY_PLAIN:PLAINTEXT,HAPROXY_TLS:SSL,SPLICING:PLAINTEXT|' "$dir/server.properties"
cat >>"$dir/server.properties" <<PROPERTIES
ssl.keystore.type=PEM
ssl.keystore.location=$dir/tls.pem
ssl.cipher.suites=TLS_AES_128_GCM_SHA256
log.initial.task.delay.ms=0
log.retention.check.interval.ms=1000
log.segment.delete.delay.ms=0
PROPERTIES
# The tests' JVM options disable the optimising compiler, without which TLS is very slow.
KAFKA_HEAP=1g KAFKA_JAVA_OPTS="-XX:TieredStopAtLevel=4 -XX:ReservedCodeCacheSize=240m -Xms1g -Xmn512m" \
    start kafka "Kafka Server started" "${launcher[@]}" scripts/kafka/kafka-node.sh $latest_kafka "$dir"

# Splicing is configured as in benches/loopback. HAProxy cannot splice what it must encrypt.
cat >"$dir/haproxy.cfg" <<CONFIG
global
    nbthread $(nproc)
    maxconn 200
    tune.pipesize 1048576
defaults
    mode tcp
    timeout connect 5s
    timeout client 1h
    timeout server 1h
listen plain
    bind 127.0.0.1:$haproxy_plain
    server broker $host:$behind_plain
listen splicing
    bind 127.0.0.1:$haproxy_splicing
    option splice-request
    option splice-response
    server broker $host:$behind_splicing
listen tls
    bind 127.0.0.1:$haproxy_tls
    server broker $host:$behind_tls ssl verify required ca-file $dir/tls.crt
CONFIG
haproxy -db -f "$dir/haproxy.cfg" </dev/null &
pids=($! "${pids[@]}")
routes=("HAProxy,plaintext,$haproxy_plain" "HAProxy splicing,plaintext,$haproxy_splicing" "HAProxy,TLS,$haproxy_tls")
routes+=("direct,plaintext,$plain")

port=$((plain + 9))
for proxy in "${proxies[@]}"; do
    IFS=, read -r name limit program <<<"$proxy"
    for cluster in "plaintext,bootstrap_servers: [$host:$plain]" "TLS,bootstrap_servers: [$host:$tls], tls: {ca_file: $dir/tls.crt}"; do
        cat >"$dir/$port.yaml" <<CONFIG
cluster: {${cluster#*,}}
listener:
  bind: 127.0.0.1:$port
  advertised_host: 127.0.0.1
  node_ports: {first: $((port + 1)), node_ids: "1"}
admin: {bind: 127.0.0.1:$((port + 2))}
memory: {limit: $limit}
rules:
  - {name: small, topics: ["small-*"], limits: {record_bytes: 64KiB}}
  - {name: large, topics: ["large-*"], limits: {record_bytes: 512KiB}}
CONFIG
        start $port "127.0.0.1:$port" "${program:-$sizegate}" run --config "$dir/$port.yaml"
        routes+=("$name,${cluster%%,*},$port")
        port=$((port + 3))
    done
done

timeout 7200 "$python" -B "benches/clients/${MEASURE:-measure.py}" --broker "$plain" --jars "$jars" --directory "$dir" \
    --routes "${routes[@]}" "$@" </dev/null

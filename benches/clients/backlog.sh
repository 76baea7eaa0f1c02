#!/usr/bin/env bash
# backlog.sh SIZEGATE [ARGUMENTS]   starts Kafka and an S3 server that answers after 100 ms, and runs backlog.py with the arguments.
#
# `scripts/bench.sh backlog` builds sizegate and calls this script.
set -euo pipefail
sizegate=$(realpath "${1:?usage: backlog.sh SIZEGATE [ARGUMENTS]}")
shift
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/lib.sh
. scripts/lib.sh
# shellcheck source=scripts/tools.sh
. scripts/tools.sh
PATH=$PATH:/usr/sbin
need_java
need haproxy haproxy
jars=$(scripts/install/kafka-libs.sh $latest_kafka client)
python=$(scripts/install/python-env.sh)
# The tests' S3 server hashes an object for each GET, which would limit the rate.
use_conda rclone 1.73.3 || need rclone rclone

dir=$(mktemp -d)
pids=()
clean_up() {
    for pid in "${pids[@]}"; do end_process "$pid"; done
    rm -rf "$dir"
}
trap clean_up EXIT

broker=$(free_ports 7)
store=$((broker + 2)) slow_store=$((broker + 3))
mkdir -p "$dir/buckets/claims"
rclone serve s3 --config /dev/null --log-level ERROR --etag-hash '' --addr 127.0.0.1:$store --auth-key bench,bench \
    "$dir/buckets" </dev/null &
pids+=($!)

echo 'core.register_action("delay", {"http-req"}, function() core.msleep(100) end)' >"$dir/delay.lua"
cat >"$dir/haproxy.cfg" <<CONFIG
global
    lua-load $dir/delay.lua
listen store
    mode http
    maxconn 200
    timeout connect 5s
    timeout client 1m
    timeout server 1m
    bind 127.0.0.1:$slow_store
    http-request lua.delay
    server store 127.0.0.1:$store
CONFIG
haproxy -db -f "$dir/haproxy.cfg" </dev/null &
pids+=($!)

scripts/kafka/kafka-properties.sh "$dir" "$broker"
scripts/kafka/kafka-node.sh $latest_kafka "$dir" >"$dir/kafka.log" 2>&1 </dev/null &
pids+=($!)
wait_for_line "$dir/kafka.log" "Kafka Server started" $!

timeout 1800 "$python" -B benches/clients/backlog.py --sizegate "$sizegate" --jars "$jars" --directory "$dir" \
    --broker "$broker" --store $slow_store --first-port $((broker + 4)) "$@" </dev/null

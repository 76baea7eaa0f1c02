#!/usr/bin/env bash
# The benches. Each says in a table what it found; benches/README.md says how to read it.
#
#   scripts/bench.sh             `clients`, `run`, `decode` and `consume`: about an hour
#   scripts/bench.sh clients     Java and librdkafka clients with a real broker, compared with HAProxy
#   scripts/bench.sh backlog     those clients catching up on offloaded values, from a store that answers after 100 ms
#   scripts/bench.sh distance    a consumer of a broker 1, 2, 20 and 70 ms away, compared with HAProxy
#   scripts/bench.sh commands    every command and API route on a distant cluster, compared with librdkafka and rclone
#   scripts/bench.sh run         forwarding, compared with HAProxy and a direct connection
#   scripts/bench.sh --quick     the same in three short rounds: within two minutes once built
#   scripts/bench.sh decode      a record limit on compressed batches, compared with HAProxy plus one decode
#   scripts/bench.sh consume     reading a topic with an offloading rule, compared with one without
#   scripts/bench.sh contention  a sidecar whose other clients stall, decode, reconnect or stop reading
#   scripts/bench.sh metadata    forwarding and refreshing the metadata of 20,000 partitions
#   scripts/bench.sh count       instructions per request, under callgrind
#   scripts/bench.sh bombs       what others feel while 64 connections send bombs
#   scripts/bench.sh inside      what a limit inside batches costs, by codec
#   scripts/bench.sh claims      what offloading and redeeming cost, beside plain PUTs and GETs of the same bytes
#
# SIZEGATE_BIN=… measures that program instead of building one. BENCH_PROFILE=dev counts in the build that the tests use,
# which is there already. LOOPBACK_BIN=… uses that build of benches/loopback. Other arguments are passed to that program,
# and `--help` lists them.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/lib.sh

if (($# == 0)); then
    for command in clients run decode consume; do
        scripts/bench.sh $command
        echo
    done
    exit
fi
case $1 in
    run | count | bombs | inside | claims | decode | consume | contention | metadata | clients | backlog | distance | commands) command=$1 && shift ;;
    *) command=run ;;
esac

PATH=$PATH:/usr/sbin
need_rust
case $command in
    count) need valgrind valgrind ;;
    contention) need ss iproute2 && need haproxy haproxy ;;
    inside | claims | commands) ;;
    *) need haproxy haproxy ;;
esac

case ${BENCH_PROFILE:=release} in
    release) built=target/release && build=(cargo build --locked --release --bin sizegate) ;;
    dev) built=target/debug && build=(build_dev_binary) ;;
    *) echo "BENCH_PROFILE: $BENCH_PROFILE is not release or dev" >&2 && exit 2 ;;
esac
if [[ -z ${SIZEGATE_BIN:-} ]]; then
    "${build[@]}"
    SIZEGATE_BIN=$built/sizegate
fi
[[ -x $SIZEGATE_BIN ]] || { echo "SIZEGATE_BIN: $SIZEGATE_BIN is not a program" >&2 && exit 2; }
if [[ $command == clients ]]; then exec benches/clients/start.sh "$SIZEGATE_BIN" "$@"; fi
if [[ $command == backlog ]]; then exec benches/clients/backlog.sh "$SIZEGATE_BIN" "$@"; fi
if [[ $command == distance ]]; then exec benches/clients/distance.sh "$SIZEGATE_BIN" "$@"; fi
if [[ $command == commands ]]; then exec benches/commands/start.sh "$SIZEGATE_BIN" "$@"; fi
if [[ -z ${LOOPBACK_BIN:-} ]]; then
    cargo build --profile "$BENCH_PROFILE" --locked --manifest-path benches/loopback/Cargo.toml --target-dir target
    LOOPBACK_BIN=$built/loopback
fi

arguments=(--sizegate "$SIZEGATE_BIN" --directory target/bench)
case $command in
    count | inside) ;;
    claims) arguments+=(--s3s-fs "$(S3S_FS_OPT_LEVEL=1 scripts/install/object-stores.sh s3s-fs)") ;;
    *) arguments+=(--haproxy haproxy) ;;
esac
if [[ $command == run ]]; then
    # Two descriptors per connection in the proxy, and both ends here.
    ulimit -n "$(ulimit -Hn)"
    idle=2000
    if [[ $(ulimit -n) != unlimited ]] && (($(ulimit -n) < 10000)); then
        idle=$((($(ulimit -n) - 500) / 5))
        echo "only $(ulimit -n) file descriptors: memory use is measured with $idle connections" >&2
    fi
    arguments+=(--idle-connections "$idle")
fi
BENCH_COMMIT=$(git describe --always --dirty 2>/dev/null || echo unknown)
export BENCH_COMMIT

# `timeout` puts the load generator and its proxies into one process group, so that they also stop if this script is killed.
timeout --kill-after=5 540 "$LOOPBACK_BIN" "$command" "${arguments[@]}" "$@" &
rig=$!
trap 'kill -TERM "$rig" 2>/dev/null || true; wait "$rig" || true; exit 130' INT TERM
wait "$rig"

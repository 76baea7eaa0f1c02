#!/usr/bin/env bash
# start.sh SIZEGATE [ARGUMENTS]   starts Kafka and MinIO, and runs measure.py with the arguments.
#
# `scripts/bench.sh commands` builds sizegate and calls this script.
set -euo pipefail
sizegate=$(realpath "${1:?usage: start.sh SIZEGATE [ARGUMENTS]}")
shift
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/lib.sh
. scripts/lib.sh
# shellcheck source=scripts/tools.sh
. scripts/tools.sh
need_java
need /usr/bin/time time
python=$(scripts/install/python-env.sh)
PATH=$PATH:$(dirname "$(scripts/install/debian.sh kcat)")
use_conda rclone 1.73.3 || need rclone rclone
minio=$(scripts/install/object-stores.sh minio)
# The broker has thousands of partitions.
ulimit -n "$(ulimit -Hn)"

dir=$(mktemp -d)
pids=()
clean_up() {
    # Their data is deleted, so nothing needs a clean shutdown.
    { kill -9 "${pids[@]}" && wait; } 2>/dev/null || true
    rm -rf "$dir"
}
trap clean_up EXIT

# cluster.py has the same list of ports.
first=$(free_ports 9)
broker=$first distant_listener=$((first + 2)) distant_broker=$((first + 3)) store=$((first + 4))
mkdir -p "$dir/store/claims"
MINIO_ROOT_USER=bench MINIO_ROOT_PASSWORD=benchbench MINIO_BROWSER=off MINIO_UPDATE=off \
    "$minio" server --quiet --certs-dir "$dir/certs" --address 127.0.0.1:$store "$dir/store" >"$dir/minio.log" 2>&1 </dev/null &
pids+=($!)

scripts/kafka/kafka-properties.sh "$dir" "$broker"
sed -i -e "/^listeners=/s|$|,DISTANT://127.0.0.1:$distant_listener|" -e "/^advertised.listeners=/s|$|,DISTANT://127.0.0.1:$distant_broker|" \
    -e '/^listener.security.protocol.map=/s|$|,DISTANT:PLAINTEXT|' "$dir/server.properties"
echo log.index.size.max.bytes=65536 >>"$dir/server.properties"
KAFKA_HEAP=1g scripts/kafka/kafka-node.sh $latest_kafka "$dir" >"$dir/kafka.log" 2>&1 </dev/null &
pids+=($!)
wait_for_line "$dir/kafka.log" "Kafka Server started" $!

timeout 3600 "$python" -B benches/commands/measure.py --sizegate "$sizegate" --directory "$dir" --first-port "$first" "$@" </dev/null

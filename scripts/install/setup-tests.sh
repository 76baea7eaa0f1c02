#!/usr/bin/env bash
# setup-tests.sh [core]   fetches what the tests need: Kafka's jars, clients in Java, Python, Node.js, Go, Rust and C, Chromium,
# Prometheus and object stores. With `core`, it fetches only the broker and the Java client for `make test`.
# Each test also fetches what it lacks, but this script can run during the build.
set -euo pipefail
cd "$(dirname "$0")"
. ../lib.sh
suite=${1:-all}
need_test_toolchains "$suite"

step() {
  local start=$SECONDS
  "$@" >/dev/null
  if [ $((SECONDS - start)) -ge 2 ]; then echo "$(basename "$1") ${*:2}: $((SECONDS - start)) s" >&2; fi
}

step ./kafka-libs.sh "$latest_kafka" broker
step ./java-classes.sh client "$latest_kafka"
step ./java-classes.sh host
[ "$suite" != core ] || exit 0

# These wait for registries and for a compiler more than for this machine: beside the rest.
stores=()
for store in moto azurite s3s-fs; do
  step ./object-stores.sh "$store" &
  stores+=($!)
done

# The previous release, whose broker and client differ from the latest in ways that tests compare.
step ./kafka-libs.sh 4.3.0 broker
step ./kafka-libs.sh 4.3.0 client
# The last broker that takes Produce before version 3, and the last client of its kind.
step ./kafka-libs.sh 3.9.1 broker
step ./kafka-libs.sh 3.9.1 client
# This client uses version 1 of ShareFetch.
step ./kafka-libs.sh 4.1.1 client
for set_name in streams connect mirror tools spring debezium exporter; do step ./kafka-libs.sh "$latest_kafka" "$set_name"; done
step ./kafka-distribution.sh "$latest_kafka"
for version in 3.9.1 4.1.1 4.3.0; do step ./java-classes.sh client "$version"; done
for set_name in kafka4 streams spring debezium connect reference; do step ./java-classes.sh "$set_name"; done
step ./python-env.sh
step ./python-env.sh examples
step ./node-env.sh
step ./platformatic-env.sh
step ./rskafka-clients.sh
step ./go-clients.sh
step ./go-clients.sh tests/brokers/go
for tool in server msk-signer; do step ./oauth-tools.sh "$tool"; done
for program in kcat rsyslogd syslog-ng haproxy promtool rclone jq zstd; do step ./debian.sh "$program"; done
step ./browser-env.sh
for store in "${stores[@]}"; do wait "$store"; done

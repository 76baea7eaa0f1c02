#!/usr/bin/env bash
# run.sh CHECK...   the part of check-containers.sh that runs inside its namespaces: the set-up and the shared steps
set -euo pipefail
# shellcheck source=scripts/lib.sh
. scripts/lib.sh
# shellcheck source=scripts/release/containers/stand-ins.sh
. scripts/release/containers/stand-ins.sh
# shellcheck source=scripts/release/clients.sh
. scripts/release/clients.sh
# shellcheck source=scripts/release/containers/engines.sh
. scripts/release/containers/engines.sh
# shellcheck source=scripts/release/kubernetes/cgroups.sh
. scripts/release/kubernetes/cgroups.sh
# shellcheck source=scripts/release/kubernetes/isolation.sh
. scripts/release/kubernetes/isolation.sh
: "${work:?run scripts/release/check-containers.sh instead}" "${cgroup:?}" "${engine:?}"

version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
host=10.200.0.1

fail() {
  local name
  for name in $(engine ps -aq); do engine logs --tail 20 "$name" >&2; done
  engine ps -a >&2 || tail -n 20 "$work/engine.log" >&2
  echo "check-containers: $*" >&2 && exit 1
}

logged() { [[ $(engine logs "$1" 2>&1) == *"$2"* ]]; }

# overlay DIRECTORY   keeps the changes to a directory of the machine in the work directory.
overlay() {
  mkdir -p "$work/overlays$1"/{upper,work}
  mount -t overlay overlay -o "lowerdir=$1,upperdir=$work/overlays$1/upper,workdir=$work/overlays$1/work" "$1"
}

isolate_engine() {
  mount -t tmpfs tmpfs /run
  mount -t tmpfs tmpfs /dev/shm
  overlay /var/lib
  overlay /var/log
  ip link set lo up
  ip link add kafka type bridge
  ip address add $host/24 dev kafka
  ip link set kafka up
}

start_kafka() {
  scripts/kafka/kafka-node.sh "$latest_kafka" "$work/kafka" >"$work/kafka.log" 2>&1 </dev/null &
  eventually "Kafka has started" grep -q "Kafka Server started" "$work/kafka.log"
}

# restart_under_load CONTAINER TOPIC   sends SIGTERM under load. The exit code must be 0, and no record may be lost.
restart_under_load() {
  start_load "$2"
  engine stop -t 30 "$1" >/dev/null
  [ "$(engine inspect -f '{{.State.ExitCode}}' "$1")" = 0 ] || fail "$1 did not exit with 0: $(engine logs --tail 20 "$1" 2>&1)"
  engine start "$1" >/dev/null
  finish_load
}

# Opens the page as the manual does, after a refusal.
# expect_page [CURL_ARGUMENT...]
expect_page() {
  [[ $(get "$@" localhost:9644/) == *'<html'* ]] || fail "the page is not served"
  [[ $(get "$@" localhost:9644/api/v1/refusals) == *'"gate"'* ]] || fail "the API shows no refusal"
}

has_series() { get 127.0.0.1:9090/api/v1/query --data-urlencode "query=$1" | grep -q '"value"'; }

# scrape ADDRESS   lets Prometheus scrape the address under the job that the alerts select.
scrape() {
  local pid
  cp deploy/prometheus/{alerts,recording}.yml "$work"
  sed "s/15s/1s/; s/localhost:9644/$1/" deploy/prometheus/prometheus.yml >"$work/prometheus.yml"
  prometheus --config.file="$work/prometheus.yml" --storage.tsdb.path="$(mktemp -d -p "$work")" \
    --web.listen-address=127.0.0.1:9090 >"$work/prometheus.log" 2>&1 &
  pid=$!
  eventually "Prometheus has scraped $1" has_series 'sizegate_violations_total and on (instance) up{job="sizegate"} == 1'
  end_process $pid
}

isolate_engine
"start_$engine"
if [[ " $* " =~ \ (dockerfile|compose)\  ]]; then
  import_stand_ins
  build_dockerfile
fi
scripts/kafka/kafka-properties.sh "$work/kafka" 9092
sed -i "s|PLAIN://127.0.0.1|PLAIN://$host|; s|auto.create.topics.enable=false|auto.create.topics.enable=true|" "$work/kafka/server.properties"
start_kafka
for check in "$@"; do
  # shellcheck source=/dev/null
  . "scripts/release/containers/$check.sh"
done

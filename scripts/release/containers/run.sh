#!/usr/bin/env bash
# run.sh CHECK...   the part of check-containers.sh that runs inside its namespaces: the set-up and the shared steps
set -euo pipefail
# shellcheck source=scripts/lib.sh
. scripts/lib.sh
# shellcheck source=scripts/release/containers/stand-ins.sh
. scripts/release/containers/stand-ins.sh
# shellcheck source=scripts/release/clients.sh
. scripts/release/clients.sh
: "${work:?run scripts/release/check-containers.sh instead}" "${cgroup:?}" "${needs_stand_ins:?}" "${needs_dist:?}"

version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
host=10.200.0.1

fail() {
  local name
  for name in $(podman ps -aq); do podman logs --tail 20 "$name" >&2; done
  podman ps -a >&2
  echo "check-containers: $*" >&2 && exit 1
}

logged() { [[ $(podman logs "$1" 2>&1) == *"$2"* ]]; }

isolate() {
  local directory
  mount -t tmpfs tmpfs /run
  mount -t tmpfs tmpfs /dev/shm
  for directory in lib log; do
    mkdir -p "$work/$directory"/{upper,work}
    mount -t overlay overlay -o "lowerdir=/var/$directory,upperdir=$work/$directory/upper,workdir=$work/$directory/work" "/var/$directory"
  done
  ip link set lo up
  ip link add kafka type bridge
  ip address add $host/24 dev kafka
  ip link set kafka up
  export CONTAINERS_CONF=$work/containers.conf CONTAINERS_STORAGE_CONF=$work/storage.conf
  cat >"$CONTAINERS_CONF" <<CONF
[containers]
default_ulimits = ["nofile=20000:20000", "nproc=4096:4096"]
log_driver = "k8s-file"
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
pull_policy = "never"
[network]
network_config_dir = "$work/net"
CONF
  printf '[storage]\ndriver = "overlay"\ngraphroot = "%s"\nrunroot = "/run/containers/storage"\n' "$work/root" >"$CONTAINERS_STORAGE_CONF"
}

start_kafka() {
  scripts/kafka/kafka-node.sh 4.3.0 "$work/kafka" >"$work/kafka.log" 2>&1 </dev/null &
  eventually "Kafka has started" grep -q "Kafka Server started" "$work/kafka.log"
}

# restart_under_load CONTAINER TOPIC   sends SIGTERM under load. The exit code must be 0, and no record may be lost.
restart_under_load() {
  start_load "$2"
  podman --log-level fatal stop --time 30 "$1" >/dev/null
  [ "$(podman inspect -f '{{.State.ExitCode}}' "$1")" = 0 ] || fail "$1 did not exit with 0: $(podman logs --tail 20 "$1" 2>&1)"
  podman --log-level fatal start "$1" >/dev/null
  finish_load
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

isolate
if $needs_stand_ins; then
  import_stand_ins
  build_dockerfile
fi
scripts/kafka/kafka-properties.sh "$work/kafka" 9092
sed -i "s|PLAIN://127.0.0.1|PLAIN://$host|; s|auto.create.topics.enable=false|auto.create.topics.enable=true|" "$work/kafka/server.properties"
start_kafka
if $needs_dist; then podman load --quiet -i dist/sizegate-"$version"-linux-*.oci.tar >/dev/null; fi
for check in "$@"; do
  # shellcheck source=/dev/null
  . "scripts/release/containers/$check.sh"
done

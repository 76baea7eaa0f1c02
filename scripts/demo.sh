#!/usr/bin/env bash
# demo.sh [demo|up|ladder|down]
#
#   demo     starts Kafka and sizegate, shows each feature with one record, and cleans up
#   up       starts the same Kafka and sizegate and leaves them running
#   ladder   sends records around each limit to the instance that `up` started
#   down     stops that instance
#
# KAFKA_VERSION selects the Kafka release (default: the latest tested). SIZEGATE_BIN names a binary to use instead of building one.
# Everything listens on free ports of 127.0.0.1.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/lib.sh
need_linux

version=${KAFKA_VERSION:-$latest_kafka}
up=$PWD/.cache/up
binary=${SIZEGATE_BIN:-${CARGO_TARGET_DIR:-target}/debug/sizegate}

say() { printf '%s\n' "$*" >&2; }

columns() {
  local columns=${COLUMNS:-100}
  [ -t 1 ] && columns=$(tput cols 2>/dev/null || echo "$columns")
  [ "$columns" -lt 60 ] && columns=60
  [ "$columns" -gt 140 ] && columns=140
  echo "$columns"
}

# prepare   builds and downloads, each only if need be
prepare() {
  need_java
  need_maven
  [ -n "${SIZEGATE_BIN:-}" ] || { need_rust && need cc build-essential; }
  say "Fetching Kafka $version (first run only)"
  start_download fetch
  if [ -z "${SIZEGATE_BIN:-}" ]; then
    say "Building sizegate (up to 15 minutes on the first run)"
    build_dev_binary "${fast_build[@]}"
  fi
  finish_download
}

fetch() {
  scripts/install/kafka-libs.sh "$version" broker
  scripts/install/kafka-libs.sh "$version" client
  scripts/install/java-classes.sh
}

# choose_ports   sets kafka_port (and one behind it), listener_port (and three nodes behind it), admin_port
choose_ports() {
  kafka_port=$(free_ports 7)
  listener_port=$((kafka_port + 2))
  admin_port=$((kafka_port + 6))
}

# write_config FILE
write_config() {
  local folder
  folder=$(dirname "$1")
  # A store's address allows few characters. Kafka's working directory is the same folder under a plain name.
  [ -z "$(printf '%s' "$folder" | LC_ALL=C tr -d 'A-Za-z0-9/._-')" ] || folder=/proc/$kafka_pid/cwd
  cat >"$1" <<YAML
# The demo's configuration. config/sizegate.yaml lists every key.
cluster:
  bootstrap_servers: [localhost:$kafka_port]
listener:
  bind: 127.0.0.1:$listener_port
  node_ports: {first: $((listener_port + 1)), node_ids: 1-3}
admin:
  bind: 127.0.0.1:$admin_port
families:
  members: [{main: payments, dead_letter: [payments-dlt]}]
rules:
  - name: orders
    topics: [orders]
    limits: {record_bytes: 64KiB}
    remedy: "Upload the attachment and send its URL instead."
  - name: logs
    topics: [logs]
    limits: {record_bytes: 256KiB}
    action: divert
    divert: {placeholder: "[line diverted]"}
  - name: notes
    topics: [ladder.notes]
    limits: {record_bytes: 64KiB}
    remedy: "Put the note in the object store and send its URL: https://wiki.example/notes"
  - name: unguarded
    topics: [ladder.unguarded]
    limits: {batch_bytes: none}
  - name: claims
    topics: [scans, ladder.claims]
    limits: {record_bytes: 64KiB}
    action: offload
claim_check:
  store: file://$folder/claims
  keys: [{id: demo, secret: "a demo key of at least thirty-two bytes"}]
YAML
}

# is_ready   whether /readyz answers 200
is_ready() (
  exec 2>/dev/null 3<>"/dev/tcp/127.0.0.1/$admin_port" || exit 1
  printf 'GET /readyz HTTP/1.0\r\nHost: localhost\r\n\r\n' >&3
  read -r status <&3
  [[ $status == *" 200"* ]]
)

# start DIR   both; sets kafka_pid and sizegate_pid as soon as there is something to end
start() {
  local dir=$1
  say "Starting Kafka $version on 127.0.0.1:$kafka_port"
  scripts/kafka/kafka-properties.sh "$dir/kafka" "$kafka_port"
  KAFKA_HEAP=1g env -C "$dir" setsid "$PWD/scripts/kafka/kafka-node.sh" "$version" "$dir/kafka" >"$dir/kafka.log" 2>&1 </dev/null &
  kafka_pid=$!
  wait_for_line "$dir/kafka.log" "Kafka Server started" "$kafka_pid"

  say "Starting sizegate on 127.0.0.1:$listener_port"
  write_config "$dir/sizegate.yaml"
  start_sizegate "$dir"
}

# start_sizegate DIR   sets sizegate_pid
start_sizegate() {
  local dir=$1 end
  setsid "$binary" run --config "$dir/sizegate.yaml" >>"$dir/sizegate.log" 2>&1 </dev/null &
  sizegate_pid=$!
  end=$((SECONDS + 60))
  until is_ready; do
    if ! kill -0 "$sizegate_pid" 2>/dev/null || [ $SECONDS -ge $end ]; then
      say "sizegate did not become ready. Its log follows."
      cat "$dir/sizegate.log" >&2
      exit 1
    fi
    sleep 0.05
  done
}

# client CLASS ARGUMENT...   runs a Java program against sizegate.
client() {
  java @scripts/kafka/jvm.options -Dorg.slf4j.simpleLogger.defaultLogLevel=off \
    -cp "$(scripts/install/java-classes.sh):$(scripts/install/kafka-libs.sh "$version" client)/*" "$@" \
    "bootstrap=localhost:$listener_port" "columns=$(columns)" </dev/null
}

running() { [ -f "$up/$1.pid" ] && kill -0 "$(cat "$up/$1.pid")" 2>/dev/null; }

show_addresses() {
  . "$up/ports"
  cat <<TEXT
Kafka $version is running at localhost:$kafka_port, with sizegate in front of it:

  bootstrap.servers      localhost:$listener_port
  effective limits       http://localhost:$admin_port/api/v1/topics
  recent refusals        http://localhost:$admin_port/api/v1/refusals
  status page            http://localhost:$admin_port/
  metrics                http://localhost:$admin_port/metrics
  configuration          $up/sizegate.yaml (reloaded when it changes)
  logs                   $up/sizegate.log, $up/kafka.log

  make ladder            sends records around each limit
  make down              stops both and deletes their data
TEXT
}

case ${1:-demo} in
  demo)
    dir=$(realpath "$(mktemp -d)")
    kafka_pid='' sizegate_pid=''
    clean() {
      trap '' INT TERM HUP
      [ -n "$sizegate_pid" ] && end_process "$sizegate_pid"
      # Its data goes with it: nothing to flush.
      [ -n "$kafka_pid" ] && kill -9 "$kafka_pid" 2>/dev/null
      wait 2>/dev/null
      rm -rf "$dir"
    }
    trap clean EXIT
    trap 'exit 130' INT
    trap 'exit 143' TERM
    trap 'exit 129' HUP
    prepare
    choose_ports
    start "$dir"
    client Demo "broker=localhost:$kafka_port"
    cat <<TEXT

Next steps:
  make up ladder   leave Kafka and sizegate running, and send records around every limit
  docs/README.md   the manual
TEXT
    ;;
  up)
    if running kafka && running sizegate; then
      show_addresses
      exit 0
    fi
    "$0" down 2>/dev/null
    prepare
    mkdir -p "$up"
    choose_ports
    printf 'version=%s kafka_port=%s listener_port=%s admin_port=%s\n' "$version" "$kafka_port" "$listener_port" \
      "$admin_port" >"$up/ports"
    kafka_pid='' sizegate_pid=''
    record() {
      [ -n "$kafka_pid" ] && echo "$kafka_pid" >"$up/kafka.pid"
      [ -n "$sizegate_pid" ] && echo "$sizegate_pid" >"$up/sizegate.pid"
      return 0
    }
    trap 'record; "$0" down 2>/dev/null' EXIT
    trap 'exit 130' INT
    trap 'exit 143' TERM
    start "$up"
    record
    trap - EXIT
    show_addresses
    ;;
  ladder)
    if ! running sizegate; then
      say "The demo is not running. Start it with 'make up'."
      exit 1
    fi
    . "$up/ports"
    client SizeLadder "metrics=http://127.0.0.1:$admin_port/metrics"
    ;;
  down)
    for name in sizegate kafka; do
      if running "$name"; then end_process "$(cat "$up/$name.pid")"; fi
    done
    rm -rf "$up"
    say "Stopped."
    ;;
  *)
    say "Unknown command '$1'. Use demo, up, ladder or down."
    exit 64
    ;;
esac

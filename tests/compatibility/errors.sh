# shellcheck shell=bash disable=SC2154 # scripts/test/compatibility.sh defines the variables.
# Provokes size errors in real clients and a real broker, and saves them as tests/data/errors/CLIENT.CAUSE.txt.
errors_dir=tests/data/errors

# save NAME   writes standard input as a fixture, without this machine's paths
save() {
  sed -e "s|$PWD/||g" -e "s|$dir|/tmp|g" -e "s|$HOME|~|g" | uniq | tail -n 80 >"$errors_dir/$1.txt"
  [ -s "$errors_dir/$1.txt" ] || rm "$errors_dir/$1.txt"
}

# provoke_one CLIENT CAUSE BOOTSTRAP BYTES CONFIG COMMAND...   sends one record to a new topic with this config
provoke_one() {
  local topic=$2-$1
  [ "$2" != rule ] || topic=compatibility-$1
  create_topic "$topic" "$5"
  { timeout 45 "${@:6}" "bootstrap=$3" "topic=$topic" "bytes=$4" 2>&1 </dev/null || true; } | save "$1.$2"
}

# provoke CLIENT COMMAND...
provoke() {
  local client=$1 direct=127.0.0.1:$port pids=()
  shift
  case $client in
    # These have no limit of their own, or could not read such a record from this broker.
    kafkajs* | platformatic* | rskafka* | mirrormaker*) ;;
    *) provoke_one "$client" client "$direct" 2000000 max.message.bytes=8000000 "$@" ;;
  esac
  provoke_one "$client" rule "$bootstrap" 100000 max.message.bytes=8000000 "$@"
  # MirrorMaker 2 creates the topic that it writes to, with the source's limit.
  [[ $client == mirrormaker* ]] || provoke_one "$client" topic "$direct" 100000 max.message.bytes=50000 "$@"
  case $client in spring* | kafka-streams* | kafka-connect* | mirrormaker*) return ;; esac
  provoke_one "$client" codec "$bootstrap" 100000 max.message.bytes=8000000 "$@"
  provoke_one "$client" forwarded "$bootstrap" 100000 max.message.bytes=50000 "$@"
  # Clients retry these until they time out.
  provoke_one "$client" segment "$direct" 100000 internal.segment.bytes=50000 "$@" &
  pids+=($!)
  provoke_one "$client" socket "$direct" 900000 max.message.bytes=8000000 "$@" &
  pids+=($!)
  provoking+=("${pids[@]}")
}

provoke_others() {
  local direct=127.0.0.1:$port
  wait "${provoking[@]}"
  "$python" tests/compatibility/python/errors.py "$direct" "127.0.0.1:$((port + 4))" "$dir"
  for name in consumer protocol; do save "librdkafka.$name" <"$dir/$name"; done
  grep -m1 -B1 -A4 'Invalid receive (size = 9' "$dir/kafka.log" | save broker.socket
  grep -m1 -B1 -A4 'Invalid receive (size = 1195725856' "$dir/kafka.log" | save broker-http.protocol
  grep -m1 -B1 -A4 'Invalid receive (size = 369' "$dir/kafka.log" | save broker-tls.protocol
  grep -m1 'sizegate refused compatibility-librdkafka' "$dir/sizegate.log" | save sizegate-log.rule
}

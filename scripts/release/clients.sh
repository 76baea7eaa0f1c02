# shellcheck shell=bash disable=SC2154
# The clients with which check-containers.sh and check-kubernetes.sh reach sizegate. The caller defines `fail`, the scratch
# directory `work`, and the broker's address `host`.

# [patience=SECONDS] eventually WHAT COMMAND...
eventually() {
  local deadline=$((SECONDS + ${patience:-90}))
  until "${@:2}" >"$work/eventually.log" 2>&1; do
    [ $SECONDS -lt $deadline ] || fail "timed out waiting until $1: $(tail -n 20 "$work/eventually.log")"
    sleep 0.3
  done
}

get() { curl -fsS --noproxy '*' --max-time 5 "$@"; }

# The command that runs a client in the right network namespace, and the address that the client uses.
client=(env) proxy=

# produce BYTES   sends one record to the topic `orders`.
produce() {
  head -c "$1" /dev/zero | tr '\0' x | "${client[@]}" kcat -P -b "$proxy" -t orders -p 0 -X message.timeout.ms=20000
}

expect_refusal() {
  produce 1000
  [[ $(produce 100000 2>&1) == *'Message size too large'* ]]
}

# start_load TOPIC   starts 16 idempotent producers. Each sends 20 MB in full batches, and then keeps sending small records.
start_load() {
  local codec
  load_topic=$1 load_pids=()
  rm -f "$work"/sent-* "$work/stop"
  for codec in {none,gzip,lz4,zstd}-{1..4}; do
    {
      local count=20000
      seq -f "$codec %01000.0f" $count
      until [ -e "$work/stop" ]; do count=$((count + 100)) && seq -f "$codec %01000.0f" $((count - 99)) $count && sleep 0.1; done
      echo $count >"$work/sent-$codec"
    } | "${client[@]}" kcat -P -E -b "$proxy" -t "$1" -p 0 -z "${codec%-*}" -X enable.idempotence=true \
      -X message.timeout.ms=60000 2>>"$work/load.log" &
    load_pids+=($!)
  done
  eventually "the load has arrived" stored_at_least 100000
}

stored() { kcat -Q -b "$host:9092" -t "$load_topic:0:-1" | sed 's/.* offset //'; }
stored_at_least() { [ "$(stored)" -ge "$1" ]; }

# Stops the producers, and checks that the broker has each of their records once.
finish_load() {
  local pid sent
  touch "$work/stop"
  for pid in "${load_pids[@]}"; do wait "$pid" || fail "a producer failed: $(uniq "$work/load.log" | tail)"; done
  sent=$(awk '{sum += $1} END {print sum}' "$work"/sent-*)
  [ "$(stored)" = "$sent" ] || fail "$sent records were sent, and $(stored) are stored"
}

# expect_forbidden ADDRESS   fails unless the admin server refuses this host the page and the API, and says how to open them.
expect_forbidden() {
  local path response
  for path in / /api/v1/config; do
    response=$(curl --silent --noproxy '*' --max-time 10 --write-out ' %{http_code}' "$1$path")
    [[ $response == *admin.trusted_networks*' 403' ]] || fail "$1$path is not forbidden: $response"
  done
}

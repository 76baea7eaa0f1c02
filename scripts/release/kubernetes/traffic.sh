# shellcheck shell=bash disable=SC2154
# Steady traffic from a Java and a librdkafka producer with default settings. Each has its own topic for each check.

producers=(java librdkafka)

acknowledged() { grep -c '^acknowledged ' "$work/$check-$1.results" || true; }
has_acknowledged() { [ "$(acknowledged "$1")" -ge "$2" ]; }

# Waits until each producer has received 500 more acknowledgements.
expect_traffic() {
  local name
  for name in "${producers[@]}"; do
    eventually "the $name producer's records are acknowledged" has_acknowledged "$name" $(($(acknowledged "$name") + 500))
  done
}

# start_producer NAME COMMAND...
start_producer() {
  create_topic "orders.$check-$1"
  : >"$work/$check-$1.results"
  "${client[@]}" "${@:2}" "$proxy" "orders.$check-$1" "$work/$check.stop" \
    >>"$work/$check-$1.results" 2>"$work/$check-$1.log" </dev/null &
  producer_pids+=($!)
}

start_traffic() {
  producer_pids=()
  start_producer java java @scripts/kafka/jvm.options -cp "$classpath" Steady
  start_producer librdkafka "$python" tests/clients/python/steady.py
  expect_traffic
}

# Stops the producers, and compares their results with the broker's records. Only Java is idempotent by default.
finish_traffic() {
  local pid name flags
  expect_traffic
  touch "$work/$check.stop"
  for pid in "${producer_pids[@]}"; do wait "$pid" || fail "a producer crashed: $(tail "$work/$check"-*.log)"; done
  for name in "${producers[@]}"; do
    flags=()
    if [ "$name" = java ]; then flags=(--idempotent); fi
    kcat -C -b "$host:9092" -t "orders.$check-$name" -e -q -f '%k\n' >"$work/stored"
    printf '  %-12s' "$name:"
    "$python" scripts/release/kubernetes/count.py "${flags[@]}" "$work/$check-$name.results" "$work/stored" ||
      fail "the $name producer's records do not add up"
  done
}

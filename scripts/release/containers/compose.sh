# shellcheck shell=bash disable=SC2034,SC2154
# deploy/compose/compose.yaml, except for Grafana, which has no stand-in. run.sh sources this file and defines its variables.

services=(kafka sizegate producer prometheus)
{
  echo services:
  for service in "${services[@]}"; do echo "  $service: {cgroup_parent: /$cgroup}"; done
} >"$work/override.yaml"
compose() { docker-compose -f deploy/compose/compose.yaml -f "$work/override.yaml" "$@"; }

token_file=deploy/compose/admin-token
[ -e $token_file ] || (umask 022 && openssl rand -base64 32 >$token_file)

eventually "the engine's API answers" compose ps
compose up --detach --no-build --pull never "${services[@]}" >"$work/compose.log" 2>&1 &
up_pid=$!

# This checks the containers' health at the interval of Kafka's check.
is_up() {
  local name
  sleep 5
  for name in $(engine ps --quiet --filter health=starting); do is_healthy "$name" || true; done
  ! kill -0 $up_pid
}
patience=400 eventually "the services have started" is_up
wait $up_pid || fail "$(cat "$work/compose.log")"

producer=$(compose ps --quiet producer)
patience=400 eventually "the producer has finished a round" logged "$producer" "2000 records sent"
engine logs "$producer" >"$work/producer.log" 2>&1
outcomes=$(grep -m 5 -oE '^  stored$|sizegate refused [a-z]+' "$work/producer.log" | xargs)
[ "$outcomes" = "stored stored sizegate refused orders stored sizegate refused notes" ] || fail "unexpected outcomes: $outcomes"
grep -m 1 'sizegate refused' "$work/producer.log"
engine stop -t 0 "$producer" >/dev/null
proxy=localhost:19092
expect_refusal || fail "a client on the host was not refused"
expect_page -H "Authorization: Bearer $(cat $token_file)"
eventually "Prometheus has scraped sizegate" has_series sizegate_violations_total
compose down --volumes --timeout 1 >"$work/compose.log" 2>&1 || fail "$(cat "$work/compose.log")"
echo "compose: its producer and a client on the host are refused, and the page and Prometheus show that."

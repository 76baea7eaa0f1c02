# shellcheck shell=bash disable=SC2034,SC2154
# The image, as docs/deployment.md runs it. run.sh sources this file and defines its variables.

engine load --quiet -i dist/sizegate-"$version"-linux-*.oci.tar >/dev/null
openssl rand -base64 32 >"$work/admin-token"
chmod 644 "$work/admin-token"
engine run -d --name image --cgroup-parent "/$cgroup" --add-host "kafka:$host" \
  --read-only --cap-drop ALL --memory 256m --stop-timeout 30 -p 19092-19102:19092-19102 -p 127.0.0.1:9644:9644 \
  -e SIZEGATE__CLUSTER__BOOTSTRAP_SERVERS=kafka:9092 -e "SIZEGATE__LISTENER__ADVERTISED_HOST=$host" \
  -v "$work/admin-token:/admin-token:ro" -e SIZEGATE__ADMIN__TOKEN_FILE=/admin-token \
  -e SIZEGATE__LIMITS__RECORD_BYTES=64KiB "sizegate:$version" >/dev/null 2>"$work/run.log" || fail "$(cat "$work/run.log")"
proxy=$host:19092
eventually "the image's health check passes" is_healthy image
logged image "256MiB (the container's limit)" || fail "sizegate did not find the memory limit: $(engine logs image 2>&1)"
expect_refusal || fail "the image accepted an oversized record"
scrape 127.0.0.1:9644
expect_page -H "Authorization: Bearer $(cat "$work/admin-token")"
if get -H 'Host: rebound.example' 127.0.0.1:9644/ >/dev/null 2>&1; then fail "the page is served without the token"; fi
restart_under_load image image-load
engine cp image:/licenses/THIRD-PARTY-NOTICES.gz "$work"
zgrep -q 'package_name: tokio$' "$work/THIRD-PARTY-NOTICES.gz" || fail "the image lacks its licence notices"
engine rm -f image >/dev/null

# The manual's listener has Kafka's usual port.
engine run -d --name image --cgroup-parent "/$cgroup" --add-host "kafka:$host" -p 127.0.0.1:9644:9644 \
  -e SIZEGATE__CLUSTER__BOOTSTRAP_SERVERS=kafka:9092 -e SIZEGATE__LISTENER__ADVERTISED_HOST=kafka.example.com \
  -e SIZEGATE__LISTENER__BIND=0.0.0.0:9092 "sizegate:$version" >/dev/null 2>"$work/run.log" || fail "$(cat "$work/run.log")"
eventually "the health check passes with a listener on port 9092" is_healthy image
get 127.0.0.1:9644/metrics >/dev/null || fail "/metrics is closed by default"
expect_forbidden 127.0.0.1:9644
engine rm -f image >/dev/null
echo "image: it is healthy, also on port 9092, is scraped, shows its page only with the token, refuses a record, and loses nothing on SIGTERM under load."

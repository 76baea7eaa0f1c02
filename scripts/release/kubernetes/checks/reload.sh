# shellcheck shell=bash disable=SC2034,SC2154
# A changed rule reaches both replicas without a restart, and each of them then enforces it.

has_refused() { admin "$1" /metrics | grep '^sizegate_produce_batches_total{.*verdict="refused".*} [1-9]'; }

containers() { for pod in $(replicas); do container_id "$pod" sizegate; done; }

use_release
start_traffic
before=$(containers)
produce 100000
changed=$SECONDS
upgrade --set 'config.mode=enforce,config.rules[0].name=orders,config.rules[0].topics={orders,orders.*}' \
  --set 'config.rules[0].limits.record_bytes=64KiB'
# The kubelet refreshes a pod's volumes every 60 to 90 seconds.
for pod in "${pods[@]}"; do patience=150 eventually "$pod has reloaded" logged "$pod" 'rules[orders]: added'; done
echo "  both replicas had the rule after $((SECONDS - changed)) s"
# The Service chooses a replica for each connection, so twenty records miss one of them once in 500,000 runs.
for _ in {1..20}; do expect_refusal || fail "an oversized record was accepted after the reload"; done
for pod in "${pods[@]}"; do has_refused "$pod" >/dev/null || fail "$pod has refused no record"; done
[ "$(containers)" = "$before" ] || fail "the changed rule restarted a replica"
finish_traffic

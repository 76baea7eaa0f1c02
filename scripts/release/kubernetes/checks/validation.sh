# shellcheck shell=bash disable=SC2034,SC2154
# The hook fails an upgrade with an invalid configuration, Helm prints the reason, and the release does not change.

state() {
  kubectl get deployment,configmap -l app.kubernetes.io/instance=sizegate --field-selector metadata.name!=sizegate-check \
    -o 'jsonpath={.items[*].metadata.name} {.items[*].metadata.generation} {.items[*].data}'
}

use_release
start_traffic
before=$(state)
# Each case: an invalid setting, and a part of sizegate's message.
while read -r setting wanted; do
  helm_fails upgrade sizegate "$chart" --wait --set "$brokers" --set "$setting"
  helm_printed "$wanted"
  [ "$(state)" = "$before" ] || fail "the failed upgrade with $setting changed the release"
done <<'CASES'
config.limits.record_bytes=64XB limits.record_bytes
config.rules[0].name=a,config.rules[0].topics={/(/} rules[0].topics
config.rules[0].name=a,config.rules[0].topics={a},config.rules[0].action=offload claim_check
config.memory.budget=64MiB memory.budget
CASES
# The next valid upgrade removes the failed hook.
upgrade
if objects pod,configmap | grep sizegate-check; then fail "the hook's objects remain"; fi
finish_traffic

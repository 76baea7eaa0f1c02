# shellcheck shell=bash disable=SC2034,SC2154
# The CronJob for `divert list` fails while a diverted record waits, and succeeds after the redrive.

jobs() { objects job | sort; }
has_new_job() { job=$(comm -13 <(echo "$1") <(jobs) | head -n 1) && [ -n "$job" ]; }

# next_run CONDITION TEXT   waits for the next scheduled Job, which must end in this condition and print the text.
next_run() {
  eventually "the CronJob has started a Job" has_new_job "$(jobs)"
  kubectl wait --for "condition=$1" --timeout 60s "$job" >/dev/null || fail "$job is not $1: $(kubectl logs "$job")"
  kubectl logs "$job" | grep -E "$2" >/dev/null || fail "expected \"$2\" in the log of $job: $(kubectl logs "$job")"
}

create_topic logs
create_topic logs.oversized
use_release
start_traffic
upgrade --set 'config.mode=enforce,config.rules[0].name=logs,config.rules[0].topics={logs}' \
  --set 'config.rules[0].limits.record_bytes=64KiB,config.rules[0].action=divert' \
  --set 'divertList.enabled=true,divertList.schedule=* * * * *'
for pod in "${pods[@]}"; do patience=150 eventually "$pod has reloaded" logged "$pod" 'rules[logs]: added'; done

printf '%0100000d\n' 0 | "${client[@]}" kcat -P -b "$proxy" -t logs
next_run Failed '^waiting +1 record'
[ "$(kubectl get pods -l "job-name=${job#*/}" -o 'jsonpath={..terminated.exitCode}')" = 1 ] ||
  fail "$job did not exit once with 1"
has_replicas 2 || fail "the replicas' selector matches the Job's pod"

kubectl exec "${pods[0]}" -- /sizegate divert redrive logs --exceed-rule --apply >/dev/null
next_run Complete '^redriven +1 record'
upgrade --set divertList.enabled=false
finish_traffic

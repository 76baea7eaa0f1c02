# shellcheck shell=bash disable=SC2034,SC2154
# A new installation forwards records, shows its page only to port-forwarding and its peers, and
# `helm test` reports on the cluster without counting as a replica.

use_release
start_traffic
for pod in "${pods[@]}"; do
  logged "$pod" "768MiB (the container's limit)" || fail "$pod did not find its memory limit"
  [[ $(admin "$pod" /metrics) == *sizegate_config_last_reload_success* ]] || fail "$pod serves no metrics"
  expect_forbidden "$(field "$pod" '{.status.podIP}'):9644"
  [[ $(local_admin "$pod" /) == *'<html'* ]] || fail "$pod serves no page"
  eventually "$pod reads the other replica" has_peers "$pod" 1
done
expect_forwarded_page
# The chart only observes by default.
produce 100000

helm_succeeds test sizegate --logs
helm_printed '0 errors'
expect_no_test_pod
if kubectl get events -o 'jsonpath={.items[*].message}' --field-selector involvedObject.kind=PodDisruptionBudget,type=Warning |
  grep .; then fail "the disruption budget counts a pod that is not a replica"; fi
finish_traffic

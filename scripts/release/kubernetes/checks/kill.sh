# shellcheck shell=bash disable=SC2034,SC2154
# Each replica crashes in turn, so every producer loses its connection at least once.

use_release
start_traffic
for pod in "${pods[@]}"; do
  restart_sizegate SIGKILL "$pod"
  kubectl wait --for condition=Ready --timeout 60s "pod/$pod" >/dev/null
  expect_traffic
done
finish_traffic

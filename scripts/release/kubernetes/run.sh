#!/usr/bin/env bash
# run.sh CHECK...   the part of check-kubernetes.sh that runs inside its namespaces: starts the cluster and runs the checks
set -euo pipefail
: "${work:?run scripts/release/check-kubernetes.sh instead}"
host=10.200.0.1 check=set-up

. scripts/lib.sh
. scripts/release/api-server.sh
. scripts/release/clients.sh
. scripts/release/kubernetes/bad-upgrade.sh
. scripts/release/kubernetes/cgroups.sh
. scripts/release/kubernetes/cluster.sh
. scripts/release/kubernetes/images.sh
. scripts/release/kubernetes/isolation.sh
. scripts/release/kubernetes/kafka.sh
. scripts/release/kubernetes/pods.sh
. scripts/release/kubernetes/release.sh
. scripts/release/kubernetes/traffic.sh

fail() { echo "check-kubernetes: $check: $*" >&2 && exit 1; }

# Prints the pods' states, and saves their logs and the events.
save_state() {
  local pod kubectl=(kubectl --request-timeout 10s)
  [ "${KUBECONFIG:-}" = "$work/kubeconfig" ] || return 0
  "${kubectl[@]}" get pods >&2 || return 0
  "${kubectl[@]}" get events --sort-by lastTimestamp >"$work/events.log"
  for pod in $("${kubectl[@]}" get pods -o name); do
    "${kubectl[@]}" logs --all-containers "$pod" >"$work/${pod/\//-}.log" 2>&1
  done
}
trap '[ $? = 0 ] || save_state || true' EXIT
set -E
trap '[ $BASH_SUBSHELL != 0 ] || fail "${BASH_SOURCE[0]}:$LINENO: $BASH_COMMAND failed"' ERR

isolate
start_cluster
install_kafka
start_client_pod
echo "The cluster and Kafka started in $SECONDS s."
for check in "$@"; do
  echo "$check:"
  started=$SECONDS
  # shellcheck source=/dev/null
  . "scripts/release/kubernetes/checks/$check.sh"
  echo "  passed in $((SECONDS - started)) s"
done

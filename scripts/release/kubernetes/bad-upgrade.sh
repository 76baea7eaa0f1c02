# shellcheck shell=bash disable=SC2154
# The steps of an upgrade that stalls at its first pod. `pods` lists the old replicas.

is_new_pod_listening() {
  local new
  new=$(replicas | tr ' ' '\n' | grep -vxF "$(printf '%s\n' "${pods[@]}")")
  logged "$new" 'is listening'
}

# stall HELM_ARGUMENT...   starts an upgrade whose first pod runs but never becomes ready.
stall() {
  helm_fails upgrade sizegate "$chart" --reuse-values --wait --timeout 30s "$@"
  eventually "the upgrade's only pod runs" is_new_pod_listening
}

has_ready_replicas() { [ "$(kubectl get deployment sizegate -o 'jsonpath={.status.readyReplicas}')" = "$1" ]; }

# Deletes an old pod during a stalled upgrade, as a node drain does. Its ReplicaSet must be able to start another.
replace_old_pod() {
  kubectl delete pod "${pods[0]}" >/dev/null
  eventually "the old pod's replacement is ready" has_ready_replicas 2
}

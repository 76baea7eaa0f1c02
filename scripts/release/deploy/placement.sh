# shellcheck shell=bash disable=SC2154
# Checks where the chart places its replicas.

# Each case: a version of Kubernetes, a setting, and the number of times that a word occurs in the Deployment.
check_spreading_values() {
  local version setting word expected deployment
  while read -r version setting word expected; do
    deployment=$(helm template case deploy/helm/sizegate --show-only templates/deployment.yaml --kube-version "$version" \
      --set 'bootstrapServers={kafka:9092}' --set "$setting")
    [ "$(grep -cE "$word" <<<"$deployment")" = "$expected" ] || fail "$setting on $version: expected $word $expected times in $deployment"
  done <<'CASES'
1.30.9 replicas=2 matchLabelKeys 2
1.30.9 replicas=2 podAntiAffinity 1
v1.31.0-eks-1 replicas=2 matchLabelKeys 3
1.34.0 affinity=null podAntiAffinity 1
1.34.0 topologySpread=false [aA]ffinity|topology 0
1.34.0 affinity.nodeAffinity.own=x own:|podAntiAffinity 2
1.34.0 affinity.podAntiAffinity.own=x own: 1
1.34.0 affinity.podAntiAffinity.own=x preferredDuring 0
CASES
  echo "Spreading keeps the user's affinity, and follows the version of Kubernetes."
}

# Run this check last: it removes the workloads of the others, for which the controllers would create pods.
check_placement() {
  local flags=(--kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0) started=$SECONDS
  need_program kube-scheduler kubernetes-server "$kubernetes_version"
  need_program kube-controller-manager kubernetes-server "$kubernetes_version"
  kubectl delete deployment,cronjob,horizontalpodautoscaler --all >/dev/null
  kube-scheduler "${flags[@]}" >"$work/scheduler.log" 2>&1 </dev/null &
  servers+=($!)
  # Without the node lifecycle controller, the nodes need no heartbeats.
  kube-controller-manager "${flags[@]}" --controllers deployment,replicaset --kube-api-qps 100 >"$work/controllers.log" 2>&1 </dev/null &
  servers+=($!)
  python3 scripts/release/deploy/placement.py deploy/helm/sizegate || fail "the placement check failed: $(tail -n 3 "$work"/{scheduler,controllers}.log)"
  echo "The scheduler gives each replica a node of its own, also after an upgrade ($((SECONDS - started)) s)."
}

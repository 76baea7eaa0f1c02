# shellcheck shell=bash disable=SC2034,SC2154
# The Helm release `sizegate`, which the checks of the chart share.

chart=dist/sizegate-$version.tgz
brokers='bootstrapServers={kafka.kafka.svc:9092}'

# run_helm ARGUMENT...   leaves the output in `helm_output`, and appends it to a log.
run_helm() {
  local status=0
  helm_output=$(helm "$@" 2>&1 </dev/null) || status=$?
  printf '$ helm %s\n%s\n' "$*" "$helm_output" >>"$work/helm.log"
  return $status
}

helm_succeeds() { run_helm "$@" || fail "helm $* failed: $helm_output"; }
helm_fails() { if run_helm "$@"; then fail "helm $* succeeded: $helm_output"; fi; }
helm_printed() { [[ $helm_output == *"$1"* ]] || fail "expected \"$1\" in Helm's output: $helm_output"; }

# Prints the names of the pods that the Deployment's selector matches, including those that are terminating.
replicas() {
  kubectl get pods -l app.kubernetes.io/name=sizegate,app.kubernetes.io/instance=sizegate -o 'jsonpath={.items[*].metadata.name}'
}

has_replicas() { [ "$(replicas | wc -w)" = "$1" ]; }

# Waits until the rollout is complete and its old pods are gone, and lists the replicas in `pods`.
settle() {
  kubectl rollout status --timeout 150s deployment/sizegate >/dev/null
  eventually "only two replicas are left" has_replicas 2
  read -ra pods <<<"$(replicas)"
}

# use_release [CHART HELM_ARGUMENT...]   installs the release unless it exists, and points the clients at its Service.
use_release() {
  helm status sizegate >/dev/null 2>&1 || helm_succeeds install sizegate "${@:-$chart}" --set "$brokers" --wait
  settle
  enter client client
  proxy=sizegate.sizegate.svc:9092
}

# upgrade HELM_ARGUMENT...   changes some values and keeps the others.
upgrade() { helm_succeeds upgrade sizegate "$chart" --reuse-values --wait "$@"; }

# objects KINDS   prints the release's objects of these kinds.
objects() { kubectl get "$1" -l app.kubernetes.io/instance=sizegate -o name; }

# The chart lets Helm 4.2 delete the pod of `helm test`. An older Helm leaves that to the user.
expect_no_test_pod() {
  if [[ $(helm version --short) =~ ^v(3|4\.[01])\. ]]; then kubectl delete pod sizegate-test >/dev/null; fi
  if objects pod | grep sizegate-test; then fail "the pod of helm test remains"; fi
}

is_uninstalled() { ! objects all,configmap,poddisruptionbudget,networkpolicy,serviceaccount | grep .; }

uninstall() {
  helm_succeeds uninstall sizegate --ignore-not-found
  eventually "nothing of the release is left" is_uninstalled
}

# shellcheck shell=bash disable=SC2034,SC2154
# A rolling restart replaces both replicas.

use_release
start_traffic
old_pods=("${pods[@]}")
kubectl rollout restart deployment/sizegate >/dev/null
settle
for pod in "${old_pods[@]}"; do [[ " ${pods[*]} " != *" $pod "* ]] || fail "$pod was not replaced"; done
finish_traffic

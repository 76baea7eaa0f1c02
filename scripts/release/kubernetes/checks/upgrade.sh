# shellcheck shell=bash disable=SC2034,SC2154
# The previous release's chart can be upgraded with its values, also after a bad attempt. It runs this release's image.

previous=262257f0 # 0.21.0
mkdir "$work/$previous"
git archive $previous deploy/helm deploy/prometheus | tar -x -C "$work/$previous" ||
  fail "cannot read the chart of commit $previous; this needs a clone with its history"

uninstall
use_release "$work/$previous/deploy/helm/sizegate" --set "image.tag=$version"
start_traffic
stall --set 'bootstrapServers={kafak.kafka.svc:9092}'
replace_old_pod
helm_succeeds rollback sizegate --wait
settle

upgrade --set divertList.enabled=true
kubectl get cronjob sizegate-divert-list >/dev/null
settle
expect_traffic
eventually "the new pods read each other" has_peers "${pods[0]}" 1
# The next upgrade removes the ConfigMap of the pods that have been replaced.
upgrade
[ "$(objects configmap | wc -l)" = 1 ] || fail "old ConfigMaps remain: $(objects configmap)"
finish_traffic
uninstall

# shellcheck shell=bash disable=SC2034,SC2154
# The charts of 0.5.0 to 0.17.0 can be upgraded with their values, also after a bad attempt. They run this release's image.

for previous in d9866982 93a39b1a 1c1d33ab e2e35dbc d7e1ba57 4060661b 4dd7400c 19c92a1c a27bdc53 929282f6 73f6a32c b2d7a92c b059b8ba; do
  check=upgrade-$previous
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

  # The values of 0.5.0 have no defaults for this section.
  upgrade --set divertList.enabled=true
  kubectl get cronjob sizegate-divert-list >/dev/null
  settle
  expect_traffic
  # The next upgrade removes the ConfigMap of the pods that have been replaced.
  upgrade
  [ "$(objects configmap | wc -l)" = 1 ] || fail "old ConfigMaps remain: $(objects configmap)"
  finish_traffic
  uninstall
done

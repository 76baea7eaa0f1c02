# shellcheck shell=bash disable=SC2034,SC2154
# While a bad upgrade is stalled at its first pod, the old pods keep their own configuration, even if they restart or are
# replaced. The rollback then leaves two ready replicas and no ConfigMap of the upgrade.

use_release
start_traffic
before=$(objects configmap)
revision=$(helm history sizegate | awk '/\tdeployed / {print $1}')

# The first upgrade changes a key. The second, which starts before any rollback, also adds one that the old pods lack.
stall --set 'bootstrapServers={kafak.kafka.svc:9092}'
helm_fails test sizegate --logs
helm_printed 'the cluster could not be read: connect kafak.kafka.svc'
expect_no_test_pod
restart_sizegate SIGKILL "${pods[@]}"
expect_traffic
stall --set 'bootstrapServers={kafak.kafka.svc:9092},clusterTls.enabled=true'
replace_old_pod

helm_succeeds rollback sizegate "$revision" --wait
settle
[ "$(objects configmap)" = "$before" ] || fail "the rollback left these ConfigMaps: $(objects configmap)"
finish_traffic

# shellcheck shell=bash disable=SC2034,SC2154
# deploy/kubernetes/sidecar.yaml starts before its application, serves it within 128 MiB, and stops after it.

# The example starts during a Kafka outage, because its probes do not depend on Kafka.
stop_kafka
apply -f deploy/kubernetes/sidecar.yaml >/dev/null
kubectl rollout status --timeout 90s deployment/orders >/dev/null
pod=$(kubectl get pods -l app.kubernetes.io/name=orders -o 'jsonpath={.items[0].metadata.name}')
logged "$pod" "128MiB (the container's limit)" || fail "sizegate did not find its memory limit"
start_kafka
eventually "the sidecar is ready" admin "$pod" /readyz

address=$(field "$pod" '{.status.podIP}')
for port in {19092..19124}; do
  if (exec 3<>"/dev/tcp/$address/$port") 2>/dev/null; then fail "port $port is reachable from outside the pod"; fi
done
expect_forbidden "$address:9644"
[[ $(local_admin "$pod" /) == *'<html'* ]] || fail "the sidecar serves no page"
enter "$pod" orders
proxy=$(field "$pod" '{.spec.containers[0].env[?(@.name=="KAFKA_BOOTSTRAP_SERVERS")].value}')
start_traffic
# The example only observes.
produce 100000
[[ $(admin "$pod" /metrics) == *'sizegate_violations_total{'* ]] || fail "the metrics lack the violation"

start_load orders.outage
stop_kafka
admin "$pod" /livez >/dev/null || fail "the liveness probe fails while Kafka is down"
start_kafka
finish_load
[ "$(restarts "$pod")" = 0 ] || fail "the sidecar restarted during the outage"

start_load orders.drain
restart_sizegate SIGTERM "$pod"
[ "$(field "$pod" '{.status.initContainerStatuses[0].lastState.terminated.exitCode}')" = 0 ] ||
  fail "the drain did not exit with 0"
finish_load
restart_sizegate SIGKILL "$pod"
expect_traffic

# The application ignores SIGTERM, and the sidecar must serve it until it exits.
kubectl delete --wait=false -f deploy/kubernetes/sidecar.yaml >/dev/null
eventually "the pod is terminating" kubectl wait --for 'jsonpath={.metadata.deletionTimestamp}' --timeout 5s "pod/$pod"
expect_traffic
finish_traffic
signal SIGKILL "$pod" orders
kubectl wait --for delete --timeout 30s "pod/$pod" >/dev/null

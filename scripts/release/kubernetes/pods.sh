# shellcheck shell=bash disable=SC2034,SC2154
# Inspects, enters and kills pods.

# field POD JSONPATH
field() { kubectl get pod "$1" -o "jsonpath=$2"; }

# container_status POD CONTAINER FIELD   also finds a sidecar, which is an init container.
container_status() { field "$1" "{.status['containerStatuses','initContainerStatuses'][?(@.name==\"$2\")].$3}"; }

# container_id POD CONTAINER
container_id() { container_status "$1" "$2" containerID | sed 's|.*/||'; }

# restarts POD   prints how often the pod's sizegate has been restarted.
restarts() { container_status "$1" sizegate restartCount; }

has_restarted() { [ "$(restarts "$1")" -gt "$2" ]; }
logged() { [[ $(kubectl logs "$1" -c sizegate) == *"$2"* ]]; }

# admin POD PATH   requests a path from the pod's admin port.
admin() { get "$(field "$1" '{.status.podIP}'):9644$2"; }

# local_admin POD PATH   requests a path from inside the pod's network, as `kubectl port-forward` does.
local_admin() {
  local client
  enter "$1" sizegate
  "${client[@]}" curl --fail --silent --noproxy '*' --max-time 10 "localhost:9644$2"
}

# expect_forwarded_page   opens the page with the manual's command, and sees that a foreign host name cannot read it.
expect_forwarded_page() {
  local forwarder status
  kubectl port-forward deploy/sizegate 9644 >/dev/null &
  forwarder=$!
  eventually "the port is forwarded" get localhost:9644/livez
  [[ $(get localhost:9644/) == *'<html'* ]] || fail "kubectl port-forward shows no page"
  status=$(curl --silent --noproxy '*' --max-time 10 --output /dev/null --write-out '%{http_code}' \
    --header 'Host: rebound.example:9644' localhost:9644/api/v1/config)
  [ "$status" = 421 ] || fail "a foreign host name gets $status through kubectl port-forward"
  kill "$forwarder"
}

# has_peers POD COUNT   succeeds if the pod can read the status of this many other replicas, and none fails.
has_peers() {
  local_admin "$1" '/api/v1/status?peers=1' | "$python" -c '
import json, sys
replicas = json.load(sys.stdin)["replicas"]
sys.exit(len(replicas) != int(sys.argv[1]) + 1 or any(replica.get("error") for replica in replicas))' "$2"
}

# signal SIGNAL POD CONTAINER   bypasses Kubernetes, so that SIGKILL looks like a crash.
signal() { ctr task kill --signal "$1" "$(container_id "$2" "$3")"; }

# restart_sizegate SIGNAL POD...   signals sizegate in all of the pods, and waits until it is ready again.
restart_sizegate() {
  local pod
  local -A before
  for pod in "${@:2}"; do
    before[$pod]=$(restarts "$pod")
    signal "$1" "$pod" sizegate
  done
  for pod in "${@:2}"; do
    eventually "sizegate has restarted in $pod" has_restarted "$pod" "${before[$pod]}"
    eventually "sizegate is ready again in $pod" admin "$pod" /readyz
  done
}

# enter POD CONTAINER   makes clients run in the container's network namespace.
enter() {
  client=(nsenter --net --target "$(ctr task ls | awk -v id="$(container_id "$1" "$2")" '$1 == id {print $2}')")
}

# Starts a pod from which clients reach Services as an application does.
start_client_pod() {
  apply -f - >/dev/null <<YAML
apiVersion: v1
kind: Pod
metadata: {name: client}
spec:
  securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
  containers:
    - {name: client, image: "$idle_image", securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}}
YAML
  kubectl wait --for condition=Ready --timeout 90s pod/client >/dev/null
}

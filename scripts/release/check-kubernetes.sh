#!/usr/bin/env bash
# check-kubernetes.sh [CHECK...]   runs the image and the chart in dist/ on a one-node Kubernetes, with a real broker
#
#   install      installs the chart and runs `helm test`
#   reload       changes a rule, which the pods enforce without a restart
#   validation   tries upgrades with invalid configurations
#   restart      runs `kubectl rollout restart`
#   kill         kills a replica
#   rollback     restarts the old pods during a bad upgrade, and rolls it back
#   divert       runs the CronJob for `divert list`
#   manual       upgrades with the manual's values for IPv6 and for socket buffers, and uninstalls
#   upgrade      upgrades from the previous release's chart, which it reads from git, and uninstalls
#   sidecar      runs deploy/kubernetes/sidecar.yaml
#
# All checks run by default. In each of them, a Java and a librdkafka producer with default settings send records, and the
# script compares their acknowledgements with what the broker has stored.
#
# The script needs root and `make dist`. The cluster runs in namespaces of its own that have no route out, and changes no
# setting of the machine. Its logs are saved in target/check-kubernetes. HELM_VERSION selects conda-forge's Helm.
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/lib.sh
. scripts/lib.sh
# shellcheck source=scripts/tools.sh
. scripts/tools.sh
# shellcheck source=scripts/release/api-server.sh
. scripts/release/api-server.sh
# shellcheck source=scripts/release/kubernetes/cgroups.sh
. scripts/release/kubernetes/cgroups.sh
PATH=$PATH:/usr/sbin:/sbin

fail() { echo "check-kubernetes: $*" >&2 && exit 1; }

[ $# -gt 0 ] || set -- install reload validation restart kill rollback divert manual upgrade sidecar
for check in "$@"; do [ -f "scripts/release/kubernetes/checks/$check.sh" ] || fail "unknown check: $check"; done
[ "$(id -u)" = 0 ] || fail "this needs root"
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
[ -f "dist/sizegate-$version.tgz" ] || fail "dist/ lacks version $version; run 'make dist' first"

for tool in catatonit kcat curl iptables; do need $tool $tool; done
need ip iproute2
need_java
need_api_server
need_program kubelet kubernetes-node "$kubernetes_version"
need_program coredns coredns 1.8.4
runtime=$(dirname "$(scripts/install/debian.sh containerd)")/../root
python=$(scripts/install/python-env.sh)
classpath="$(scripts/install/java-classes.sh steady):$(scripts/install/kafka-libs.sh "$latest_kafka" client)/*"
scripts/install/kafka-libs.sh "$latest_kafka" broker >/dev/null

work=$(mktemp -d) logs=target/check-kubernetes cgroup=sizegate-kubernetes-$$ cluster=
clean_up() {
  # unshare ignores SIGTERM. When it is killed, it kills the first process of the namespaces.
  if [ -n "$cluster" ]; then { kill -9 "$cluster" && wait "$cluster"; } 2>/dev/null || true; fi
  remove_cgroups
  rm -rf "$logs"
  mkdir -p "$logs"
  find "$work" -maxdepth 1 -name '*.log' -exec cp -t "$logs" {} +
  rm -rf "$work"
}
trap clean_up EXIT
trap 'exit 130' INT TERM
export work cgroup version runtime python classpath
# When the first process of the namespaces ends, so do their processes, mounts, interfaces and firewall rules.
unshare --net --mount --uts --ipc --pid --fork --kill-child --mount-proc --propagation private \
  bash scripts/release/kubernetes/init.sh "$@" &
cluster=$! status=0
wait $cluster || status=$?
cluster=
[ $status = 0 ] || fail "failed; the logs are in $logs"
echo "All Kubernetes checks passed in $SECONDS s."

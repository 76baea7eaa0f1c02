#!/usr/bin/env bash
# check-containers.sh [CHECK...]   runs the files in dist/ with Podman, a real broker, kcat and Prometheus
#
#   image     the image, as docs/deployment.md runs it
#   sidecar   deploy/kubernetes/sidecar.yaml
#   chart     the rendered chart and its validation hook
#   package   the Debian package on Debian 13, under systemd
#
# All checks run by default. Run `make dist` first. The script needs root, and runs in namespaces of its own that have no
# route out. There is no kubelet, so the script calls the pods' probes itself.
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/lib.sh
. scripts/lib.sh
# shellcheck source=scripts/tools.sh
. scripts/tools.sh
PATH=$PATH:/usr/sbin:/sbin

fail() { echo "check-containers: $*" >&2 && exit 1; }

[ $# -gt 0 ] || set -- image sidecar chart package
for check in "$@"; do [ -f "scripts/release/containers/$check.sh" ] || fail "unknown check: $check"; done
[ "$(id -u)" = 0 ] || fail "this needs root"
[ -f dist/SHA256SUMS ] || fail "dist/ is missing; run 'make dist' first"
need podman podman runc containernetworking-plugins iptables
for tool in catatonit kcat curl debootstrap lintian; do need $tool $tool; done
need ip iproute2
/usr/bin/python3 -c 'import yaml' 2>/dev/null || install_packages python3-yaml
need_java
need_helm
scripts/install/kafka-libs.sh 4.3.0 >/dev/null
PATH=$PATH:$(dirname "$(scripts/install/debian.sh promtool)")

debian=$PWD/.cache/debian-trixie
bootstrap_debian() {
  rm -rf "$debian"
  debootstrap --variant=minbase --include=systemd,systemd-sysv,dbus,libnss-myhostname,dnsmasq-base trixie "$debian" >/dev/null
}
if [[ " $* " == *" package "* ]]; then once "$debian" .cache/.lock-debian bootstrap_debian; fi

work=$(mktemp -d) cgroup=sizegate-check-$$
clean_up() {
  rm -rf "$work"
  # Cgroups outlive the namespaces.
  find /sys/fs/cgroup -depth -type d -path "*/$cgroup*" -exec rmdir {} + 2>/dev/null || true
}
trap clean_up EXIT
export work cgroup debian
# When the first process of the namespaces ends, so do their processes, mounts and firewall rules.
unshare --net --mount --uts --ipc --pid --fork --kill-child --mount-proc --propagation private \
  catatonit -- bash scripts/release/containers/run.sh "$@"
echo "All container checks passed."

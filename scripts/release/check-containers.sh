#!/usr/bin/env bash
# check-containers.sh [CHECK...]   runs the Dockerfile and the files in dist/ with a container engine, a real broker and real clients
#
#   dockerfile   builds the Dockerfile, which is a full compilation, and runs it as the README does
#   compose      deploy/compose/compose.yaml with that image, except for Grafana
#   image        the image in dist/, as docs/deployment.md runs it
#   package      the Debian package on Debian 13, under systemd
#
# All checks run by default. The last two need `make dist`. The script needs root, and runs in namespaces of its own that
# have no route out, so containers/stand-ins.sh replaces the images of others.
#
# If `dockerd` is on the PATH, the script starts a Docker engine of its own, and otherwise it uses Podman. CONTAINER_ENGINE selects
# one. The package check always uses Podman, which can run systemd.
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/lib.sh
. scripts/lib.sh
# shellcheck source=scripts/tools.sh
. scripts/tools.sh
# shellcheck source=scripts/release/containers/stand-ins.sh
. scripts/release/containers/stand-ins.sh
# shellcheck source=scripts/release/kubernetes/cgroups.sh
. scripts/release/kubernetes/cgroups.sh
PATH=$PATH:/usr/sbin:/sbin

fail() { echo "check-containers: $*" >&2 && exit 1; }

[ $# -gt 0 ] || set -- dockerfile compose image package
selected=${CONTAINER_ENGINE:-$(command -v dockerd >/dev/null && echo docker || echo podman)}
[[ $selected =~ ^(docker|podman)$ ]] || fail "CONTAINER_ENGINE must be docker or podman"
needs_stand_ins=false needs_dist=false checks=()
for check in "$@"; do
  case $check in
    dockerfile | compose) needs_stand_ins=true ;;
    image | package) needs_dist=true ;;
    *) fail "unknown check: $check" ;;
  esac
  [ "$check" = package ] || checks+=("$check")
done
[ "$(id -u)" = 0 ] || fail "this needs root"
if $needs_dist && [ ! -f dist/SHA256SUMS ]; then fail "dist/ is missing; run 'make dist' first"; fi
need podman podman runc containernetworking-plugins iptables
for tool in catatonit kcat curl debootstrap lintian openssl; do need $tool $tool; done
need ip iproute2
need_java
scripts/install/kafka-libs.sh "$latest_kafka" >/dev/null
PATH=$PATH:$(dirname "$(scripts/install/debian.sh promtool)")

debian=$PWD/.cache/debian-trixie
bootstrap_debian() {
  rm -rf "$debian"
  debootstrap --variant=minbase --include=systemd,systemd-sysv,dbus,libnss-myhostname,dnsmasq-base trixie "$debian" >/dev/null
}
if [[ " $* " == *" package "* ]]; then once "$debian" .cache/.lock-debian bootstrap_debian; fi
if $needs_stand_ins; then prepare_stand_ins; fi
if [[ " $* " == *" compose "* ]]; then
  use_conda docker-compose 5.5.1 || need docker-compose docker-compose
  # The services find each other by name.
  [ -e /usr/lib/cni/dnsname ] || install_packages golang-github-containernetworking-plugin-dnsname dnsmasq-base
fi

# run_checks ENGINE CHECK...
run_checks() (
  engine=$1 work=$(mktemp -d) cgroup=sizegate-check-$$
  trap 'remove_cgroups; rm -rf "$work"' EXIT
  export engine work cgroup debian
  # When the first process of the namespaces ends, so do their processes, mounts and firewall rules.
  unshare --net --mount --uts --ipc --pid --fork --kill-child --mount-proc --propagation private \
    bash scripts/release/containers/init.sh "${@:2}"
)
if [ ${#checks[@]} -gt 0 ]; then run_checks "$selected" "${checks[@]}"; fi
if [[ " $* " == *" package "* ]]; then run_checks podman package; fi
echo "All container checks passed."

# shellcheck shell=bash disable=SC2154
# Starts a private Docker or Podman engine, and hides their differences. run.sh sources this file and defines its variables.

socket=unix:///run/check.sock
export DOCKER_HOST=$socket

engine() {
  if [ "$engine" = podman ]; then podman --log-level fatal "$@"; else docker "$@"; fi
}

start_podman() {
  export CONTAINERS_CONF=$work/containers.conf CONTAINERS_STORAGE_CONF=$work/storage.conf
  cat >"$CONTAINERS_CONF" <<CONF
[containers]
default_ulimits = ["nofile=20000:20000", "nproc=4096:4096"]
log_driver = "k8s-file"
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
pull_policy = "never"
[network]
network_config_dir = "$work/net"
CONF
  printf '[storage]\ndriver = "overlay"\ngraphroot = "%s"\nrunroot = "/run/containers/storage"\n' "$work/root" >"$CONTAINERS_STORAGE_CONF"
  podman system service --time 0 $socket >"$work/engine.log" 2>&1 &
}

start_docker() {
  local name
  # The engine writes machine-wide settings and cgroups, as a kubelet does, and keeps files in /etc and /opt.
  protect_kernel_settings
  mount_cgroups
  overlay /etc
  overlay /opt
  mkdir "$work/bin"
  for name in iptables ip6tables; do ln -s "$(command -v xtables-legacy-multi)" "$work/bin/$name"; done
  # The engine must not load kernel modules.
  ln -s "$(type -P false)" "$work/bin/modprobe"
  echo '{}' >"$work/daemon.json"
  PATH=$work/bin:$PATH dockerd --host $socket --config-file "$work/daemon.json" --data-root "$work/root" --exec-root /run/check \
    --pidfile /run/check.pid --exec-opt native.cgroupdriver=cgroupfs --default-ulimit nofile=20000:20000 \
    --bip 10.201.0.1/24 --default-address-pool base=10.202.0.0/16,size=24 >"$work/engine.log" 2>&1 &
  eventually "Docker answers" docker info
}

# is_healthy CONTAINER   Podman schedules no health checks without systemd, so this runs one.
is_healthy() {
  if [ "$engine" = podman ]; then podman healthcheck run "$1"; else [ "$(docker inspect -f '{{.State.Health.Status}}' "$1")" = healthy ]; fi
}

# build_image NAME ARGUMENT...   builds with the builder that DOCKER_BUILDKIT selects.
build_image() {
  local flags=()
  if [ "$engine" = podman ]; then
    flags=(--pull=never --format docker --layers=false --cgroup-parent "/$cgroup/build" --ulimit nofile=20000:20000 --ulimit nproc=4096:4096)
  fi
  engine build --network none "${flags[@]}" -t "docker.io/$1" "${@:2}" >"$work/build.log" 2>&1 ||
    fail "building $1 failed: $(tail -n 40 "$work/build.log")"
}

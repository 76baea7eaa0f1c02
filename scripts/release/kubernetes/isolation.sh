# shellcheck shell=bash disable=SC2154
# Prepares the namespaces, so that the cluster can change neither the machine's settings nor its state directories.

# cover PATH TEXT   hides a file behind one with this text.
cover() {
  local file
  file=$(mktemp -p "$work")
  echo "$2" >"$file"
  chmod 644 "$file"
  mount --bind "$file" "$1"
}

protect_kernel_settings() {
  local setting
  # With `bind`, only this namespace's mount becomes read-only.
  mount -o remount,bind,ro /sys
  # /proc/sys/net belongs to the network namespace, and stays writable.
  mount --bind /proc/sys/net /proc/sys/net
  mount --rbind /proc/sys /proc/sys
  mount -o remount,bind,ro /proc/sys
  # The kubelet writes these machine-wide settings unless they already have these values, and exits if it cannot.
  for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    cover "/proc/sys/${setting%=*}" "${setting#*=}"
  done
}

protect_directories() {
  local directory
  # This comes first, because `mount` keeps its own state in /run.
  mount --no-mtab -t tmpfs tmpfs /run
  for directory in lib log; do
    mkdir "$work/$directory"
    mount --bind "$work/$directory" "/var/$directory"
  done
  mount -t tmpfs tmpfs /dev/shm
  export TMPDIR=$work HELM_CACHE_HOME=$work/helm HELM_CONFIG_HOME=$work/helm HELM_DATA_HOME=$work/helm
}

# The node's only interface is an empty bridge. Programs on the node resolve names as a pod does.
create_network() {
  hostname node
  ip link set lo up
  ip link add node type bridge
  ip address add "$host/24" dev node
  ip link set node up
  ip route add 10.0.0.0/24 dev node
  cover /etc/hosts "127.0.0.1 localhost"$'\n'"$host node"
  # systemd-resolved links this file into /run, which is now empty.
  if [ ! -e /etc/resolv.conf ]; then install -D /dev/null "$(realpath -m /etc/resolv.conf)"; fi
  cover /etc/resolv.conf "nameserver $host"$'\n'"search cluster.local"
  unset {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY
}

isolate() {
  protect_directories
  protect_kernel_settings
  mount_cgroups
  create_network
  # The kubelet shares its volumes with the containers. The mounts were made private first, so nothing reaches the machine.
  mount --make-rshared /
}

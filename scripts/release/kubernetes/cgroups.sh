# shellcheck shell=bash disable=SC2154
# Confines the cluster to new cgroups named `cgroup`, so that the kubelet changes none of the machine's.

has_cgroup_v2() { [ "$(stat -f -c %T /sys/fs/cgroup)" = cgroup2fs ]; }

# Prints the name of each cgroup v1 hierarchy, such as `cpu,cpuacct` or `name=systemd`, and this process's path in it.
hierarchies() { sed -nE 's/^[0-9]+:([^:]+):/\1 /p' /proc/self/cgroup; }

# Moves the calling shell into the new cgroups.
join_new_cgroups() {
  local name path parent
  if has_cgroup_v2; then
    # A cgroup that has processes cannot pass controllers to a child, so this one is a child of the root.
    for name in cpu cpuset memory pids; do
      grep -qw $name /sys/fs/cgroup/cgroup.subtree_control ||
        fail "the kubelet needs the controller $name; enable it with: echo +$name >/sys/fs/cgroup/cgroup.subtree_control"
    done
    mkdir "/sys/fs/cgroup/$cgroup"
    echo $BASHPID >"/sys/fs/cgroup/$cgroup/cgroup.procs"
    return
  fi
  while read -r name path; do
    parent=/sys/fs/cgroup/${name#name=}$path
    mkdir "$parent/$cgroup"
    if [ "$name" = cpuset ]; then cp "$parent"/cpuset.{cpus,mems} "$parent/$cgroup"; fi
    echo $BASHPID >"$parent/$cgroup/cgroup.procs"
  done <<<"$(hierarchies)"
}

# Mounts the new cgroups as the roots of /sys/fs/cgroup. Call this inside the cgroup, mount and PID namespaces.
mount_cgroups() {
  local name controller pid
  if has_cgroup_v2; then
    umount /sys/fs/cgroup
    mount -t cgroup2 cgroup2 /sys/fs/cgroup
    mkdir /sys/fs/cgroup/node
    for pid in 1 $$; do echo "$pid" >/sys/fs/cgroup/node/cgroup.procs; done
    sed -E 's/[a-z_]+/+&/g' /sys/fs/cgroup/cgroup.controllers >/sys/fs/cgroup/cgroup.subtree_control
    return
  fi
  mount -t tmpfs tmpfs /sys/fs/cgroup
  while read -r name _; do
    mkdir "/sys/fs/cgroup/${name#name=}"
    mount -t cgroup -o "$name" cgroup "/sys/fs/cgroup/${name#name=}"
    for controller in ${name//,/ }; do [ "$controller" = "$name" ] || ln -s "$name" "/sys/fs/cgroup/$controller"; done
  done <<<"$(hierarchies)"
}

# Cgroups outlive the namespaces, and cannot be removed until their last process has exited.
remove_cgroups() {
  local deadline=$((SECONDS + 30))
  while [ -n "$(find /sys/fs/cgroup -type d -name "$cgroup" 2>/dev/null)" ]; do
    if [ $SECONDS -ge $deadline ]; then echo "cannot remove the cgroups named $cgroup" >&2 && return; fi
    find /sys/fs/cgroup -depth -type d \( -name "$cgroup" -o -path "*/$cgroup/*" \) -exec rmdir {} + 2>/dev/null || sleep 0.2
  done
}

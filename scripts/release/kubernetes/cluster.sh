# shellcheck shell=bash disable=SC2154
# Starts the components of a one-node Kubernetes. They run until the namespaces end.

# start PROGRAM ARGUMENT...
start() { "$@" >"$work/$1.log" 2>&1 </dev/null & }

ctr() { command ctr --namespace k8s.io "$@"; }

start_control_plane() {
  # A missed lease or heartbeat must not stop anything on a loaded machine.
  local flags=(--kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0)
  start kube-scheduler "${flags[@]}"
  start kube-controller-manager "${flags[@]}" --node-monitor-grace-period 5m --flex-volume-plugin-dir "$work/volume-plugins" \
    --service-account-private-key-file "$work/sa.key" --root-ca-file "$work/certs/apiserver.crt"
}

start_containerd() {
  mkdir "$work/cni"
  # `ptp` routes the pods' traffic through the node, so kube-proxy's rules apply without bridge filtering.
  cat >"$work/cni/pods.conflist" <<'JSON'
{"cniVersion": "0.4.0", "name": "pods", "plugins": [
  {"type": "ptp", "ipam": {"type": "host-local", "subnet": "10.201.0.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}
JSON
  cat >"$work/containerd.toml" <<TOML
version = 2
# This plugin writes to /opt.
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "$idle_image"
disable_apparmor = true
# A negative OOM score needs CAP_SYS_RESOURCE.
restrict_oom_score_adj = true
cni = {bin_dir = "$runtime/usr/lib/cni", conf_dir = "$work/cni"}
TOML
  start containerd --config "$work/containerd.toml"
  eventually "containerd has started" ctr version
}

start_kubelet() {
  cat >"$work/kubelet.yaml" <<YAML
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
cgroupDriver: cgroupfs
failSwapOn: false
volumePluginDir: $work/volume-plugins
clusterDNS: [$host]
clusterDomain: cluster.local
resolvConf: ""
# The API server has no client certificate, and nothing outside the namespaces can connect.
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
# The defaults need CAP_SYS_RESOURCE.
oomScoreAdj: 0
maxOpenFiles: $(ulimit -Hn)
# A full disk must not evict pods, or delete images that cannot be pulled again.
evictionHard: {memory.available: 100Mi}
imageGCHighThresholdPercent: 100
YAML
  start kubelet --config "$work/kubelet.yaml" --kubeconfig "$KUBECONFIG" --node-ip "$host"
}

start_networking() {
  # The size of the connection tracking table is a setting of the machine.
  start kube-proxy --kubeconfig "$KUBECONFIG" --proxy-mode iptables --conntrack-max-per-core 0 --oom-score-adj 0
  cat >"$work/Corefile" <<CONF
cluster.local {
  kubernetes {
    kubeconfig $KUBECONFIG test
  }
}
. {
  template ANY ANY {
    rcode NXDOMAIN
  }
}
CONF
  start coredns -conf "$work/Corefile"
}

start_cluster() {
  local name
  # Not every kernel has nft_compat, which the default iptables needs for kube-proxy's rules.
  mkdir "$work/bin"
  for name in ip{,6}tables{,-save,-restore}; do ln -s "$(command -v xtables-legacy-multi)" "$work/bin/$name"; done
  PATH=$work/bin:$runtime/usr/bin:$runtime/usr/sbin:$PATH
  start_api_server "$host" 6443 --kubelet-preferred-address-types InternalIP
  start_control_plane
  start_containerd
  import_images
  start_kubelet
  start_networking
  eventually "the node is ready" kubectl wait --for condition=Ready --timeout 5s node/node
  eventually "the controller manager has started" kubectl get serviceaccount default
}

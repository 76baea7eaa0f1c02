# shellcheck shell=bash disable=SC2154
# A temporary Kubernetes API server. Source this file after tools.sh. The caller defines `fail` and the scratch directory
# `work`, and ends the processes in `servers`.

kubernetes_version=1.34.3 etcd_version=3.4.16
servers=()

# need_program PROGRAM PACKAGE VERSION   takes the program from conda-forge, or else from the PATH.
need_program() {
  use_conda "$2" "$3" || command -v "$1" >/dev/null || fail "install micromamba, or put $1 on the PATH"
}

need_api_server() {
  need openssl openssl
  need_helm
  need_program etcd etcd "$etcd_version"
  need_program kube-apiserver kubernetes-server "$kubernetes_version"
  need_program kubectl kubernetes-client "$kubernetes_version"
}

# start_api_server ADDRESS PORT [FLAG...]   also uses the next two ports. Helm and kubectl then work in the namespace
# `sizegate`, which enforces the restricted Pod Security Standard.
start_api_server() {
  local address=$1 port=$2 etcd=http://127.0.0.1:$(($2 + 1)) peer=http://127.0.0.1:$(($2 + 2)) deadline=$((SECONDS + 180)) token
  # Helm and kubectl must only ever see this server, never the user's own clusters.
  unset "${!HELM_KUBE@}" HELM_NAMESPACE HELM_DRIVER KUBERNETES_SERVICE_HOST KUBERNETES_MASTER
  export KUBECONFIG=$work/kubeconfig KUBECACHEDIR=$work/cache
  token=$(openssl rand -hex 16)
  openssl genrsa -out "$work/sa.key" 2048 2>/dev/null
  echo "$token,admin,1,system:masters" >"$work/tokens.csv"
  etcd --data-dir "$work/etcd" --listen-client-urls "$etcd" --advertise-client-urls "$etcd" --listen-peer-urls "$peer" \
    --initial-advertise-peer-urls "$peer" --initial-cluster "default=$peer" >"$work/etcd.log" 2>&1 </dev/null &
  servers+=($!)
  kube-apiserver --etcd-servers "$etcd" --bind-address "$address" --advertise-address "$address" --secure-port "$port" \
    --cert-dir "$work/certs" --token-auth-file "$work/tokens.csv" --authorization-mode RBAC \
    --service-account-key-file "$work/sa.key" --service-account-signing-key-file "$work/sa.key" \
    --service-account-issuer "https://$address:$port" --service-cluster-ip-range 10.0.0.0/24 "${@:3}" \
    >"$work/apiserver.log" 2>&1 </dev/null &
  servers+=($!)
  (umask 077 && cat >"$KUBECONFIG") <<YAML
apiVersion: v1
kind: Config
clusters: [{name: test, cluster: {server: "https://$address:$port", certificate-authority: "$work/certs/apiserver.crt"}}]
users: [{name: test, user: {token: "$token"}}]
contexts: [{name: test, context: {cluster: test, user: test, namespace: sizegate}}]
current-context: test
YAML
  until kubectl get --raw /readyz >/dev/null 2>&1; do
    if ! kill -0 "${servers[-1]}" 2>/dev/null || [ $SECONDS -ge $deadline ]; then
      fail "the API server did not start: $(tail -n 20 "$work/etcd.log" "$work/apiserver.log")"
    fi
    sleep 1
  done
  kubectl create namespace sizegate >/dev/null
  kubectl label namespace sizegate pod-security.kubernetes.io/{enforce,warn}=restricted >/dev/null
}

# apply ARGUMENT...   fails on unknown fields, deprecated APIs and violations of the restricted Pod Security Standard.
apply() { kubectl apply --validate=strict --warnings-as-errors "$@"; }

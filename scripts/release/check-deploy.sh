#!/usr/bin/env bash
# check-deploy.sh   checks the files in deploy/ with the tools that consume them. It is not part of `make test`.
#
#   * The chart is linted, installed and upgraded on a real Kubernetes API server, once for each file in
#     deploy/helm/sizegate/ci. `sizegate check` validates the configuration that it renders.
#   * The examples in deploy/kubernetes are applied to the same server. It has no kubelet, so no pod runs:
#     check-kubernetes.sh runs them.
#   * The systemd units must pass `systemd-analyze verify`, and the services have an exposure level of at most 1.5.
#   * All other YAML files must parse.
#   * The real scheduler and controller manager must spread the chart's replicas over Node objects without kubelets.
#
# etcd and the programs of Kubernetes come from conda-forge if micromamba is installed, and otherwise from the PATH.
# SIZEGATE_BIN names the binary to use (default: target/debug/sizegate). HELM_VERSION selects conda-forge's Helm.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/lib.sh
. scripts/tools.sh
. scripts/release/api-server.sh
. scripts/release/deploy/placement.sh
. scripts/release/deploy/stores.sh

operator=github.com/prometheus-operator/prometheus-operator@v0.85.0
sizegate=${SIZEGATE_BIN:-target/debug/sizegate}
work=$(mktemp -d)
clean_up() {
  # Their data is temporary, and the API server takes long to stop gracefully.
  if [ ${#servers[@]} -gt 0 ]; then { kill -9 "${servers[@]}" && wait "${servers[@]}"; } 2>/dev/null || true; fi
  rm -rf "$work"
}
trap clean_up EXIT
trap 'exit 130' INT TERM
fail() { echo "check-deploy: $*" >&2 && exit 1; }

module() { go mod download -json "$1" | sed -n 's/^\t"Dir": "\(.*\)",$/\1/p'; }

install_tools() {
  need_go
  need_python
  # Debian's python3-yaml is not visible to the Python release that the project requires.
  python3 -m pip install --quiet --disable-pip-version-check --root-user-action ignore --target "$work/python" pyyaml
  export PYTHONPATH=$work/python
  need_api_server
}

prepare_api_server() {
  local crds
  start_api_server 127.0.0.1 "$(free_ports 3)" --endpoint-reconciler-type none
  crds=$(module "$operator")/example/prometheus-operator-crd/monitoring.coreos.com
  {
    kubectl create -f "${crds}_servicemonitors.yaml" -f "${crds}_prometheusrules.yaml" -f "${crds}_podmonitors.yaml"
    kubectl wait --for condition=established --timeout 60s crd --all
    # Without a controller manager, nothing else creates the account that the test pod uses.
    kubectl create serviceaccount default
  } >/dev/null
}

check_chart() {
  local values name
  for values in deploy/helm/sizegate/ci/*-values.yaml; do
    name=$(basename "$values" -values.yaml)
    helm lint --strict --quiet --kube-version "$kubernetes_version" deploy/helm/sizegate -f "$values"
    helm template "$name" deploy/helm/sizegate --kube-version "$kubernetes_version" -f "$values" --no-hooks \
      >"$work/$name.yaml"
    apply --dry-run=server -f "$work/$name.yaml" >/dev/null
    helm install "$name" deploy/helm/sizegate --no-hooks -f "$values" >/dev/null
    # The test pod may need the release's service account.
    helm get hooks "$name" | apply --dry-run=server -f - >/dev/null
    check_config "$work/$name.yaml"
    echo "The chart installs with $name-values.yaml, and its configuration is valid."
  done
}

# The guide's values must give a valid configuration.
check_guide() {
  sed -n '/^```yml$/,/^```$/{/^```/d; s/YOUR_REGISTRY/registry.example/; p}' docs/kubernetes.md >"$work/guide-values.yaml"
  helm template guide deploy/helm/sizegate --kube-version "$kubernetes_version" -f "$work/guide-values.yaml" --no-hooks >"$work/guide.yaml"
  apply --dry-run=server -f "$work/guide.yaml" >/dev/null
  check_config "$work/guide.yaml"
  echo "The values of docs/kubernetes.md are valid."
}

# Flux copies a chart without its symbolic links and appends to its version. Argo CD renders it without a cluster.
check_gitops() {
  local version copy=$work/gitops alerts
  mkdir "$copy"
  (cd deploy/helm/sizegate && find . -type f -exec cp --parents -t "$copy" {} +)
  alerts=$(grep -c -- '- alert:' deploy/prometheus/alerts.yml)
  for version in 1.2.3+2cc6ab3a91e9 "1.2.3-$(printf '%047d' 0 | tr 0 a).1+2cc6ab3a91e9"; do
    sed -i -E "s/^(version|appVersion): .*/\1: \"$version\"/" "$copy/Chart.yaml"
    KUBECONFIG=/dev/null helm template gitops "$copy" --kube-version "$kubernetes_version" --set 'bootstrapServers={kafka:9092}' \
      --set image.tag=1.2.3,prometheusRule.enabled=true,divertList.enabled=true >"$work/gitops.yaml"
    apply --dry-run=server -f "$work/gitops.yaml" >/dev/null
    [ "$(grep -c -- '- alert:' "$work/gitops.yaml")" = "$alerts" ] || fail "a copy of the chart lacks some of the $alerts alerts"
    grep -q 'argocd.argoproj.io/ignore-healthcheck: "true"' "$work/gitops.yaml" || fail "divert list can degrade an Argo CD application"
  done
  echo "A copy of the chart without links and with a suffixed version renders without a cluster, with $alerts alerts."
}

# Each case: whether an upgrade must restart the pods, and the settings that it adds.
check_upgrades() {
  local expected setting before actual old_name old_data
  pod_template() { kubectl get deployment minimal-sizegate -o 'jsonpath={.spec.template}'; }
  config_map() { kubectl get deployment minimal-sizegate -o 'jsonpath={..volumes[0].configMap.name}'; }
  data() { kubectl get configmap "$1" -o 'jsonpath={.data}'; }
  while read -r expected setting; do
    before=$(pod_template) old_name=$(config_map)
    old_data=$(data "$old_name")
    helm upgrade minimal deploy/helm/sizegate --no-hooks --reuse-values --set "$setting" >/dev/null </dev/null
    actual=restart
    if [ "$(pod_template)" = "$before" ]; then actual=reload; fi
    [ "$actual" = "$expected" ] || fail "an upgrade with $setting: expected a $expected, got a $actual"
    if [ "$actual" = restart ]; then
      [ "$(data "$old_name")" = "$old_data" ] || fail "an upgrade with $setting changed the old pods' configuration"
    else
      [ "$(data "$old_name")" != "$old_data" ] || fail "an upgrade with $setting did not reach the pods"
    fi
  done <<'CASES'
restart bootstrapServers={other:9092}
restart listener.advertisedHost=kafka.example.com
reload config.mode=enforce,config.rules[0].name=a,config.rules[0].topics={a},config.rules[0].limits.record_bytes=64KiB
reload config.telemetry.log_level=debug
restart config.claim_check.store=s3://a
reload config.claim_check.grace=5m
restart config.claim_check.store=s3://b
restart config.claim_check.reference_store=s3://r
reload config.claim_check.reference_store_options.region=eu-west-1,config.claim_check.earlier_reference_stores={s3://q}
reload config.claim_check.earlier_stores={s3://a},config.claim_check.trusted_origins[0].topics={a}
reload config.claim_check.mirrors[0].cluster_id=west,config.claim_check.mirrors[0].config_file=/west.yaml,gc.enabled=true
restart config.cluster.admin.bootstrap_servers={other:9098}
restart config.cluster.admin.sasl.mechanism=OAUTHBEARER,config.cluster.admin.sasl.token_file=/token
restart config.listener.proxy_protocol.trusted_networks={10.0.0.0/8}
reload config.admin.trusted_networks={10.20.0.0/16}
restart listener.nodePortCount=20
restart listener.advertisedFirstNodePort=31093
restart adminToken.secret=t
restart image.tag=next,config.near_limit=0.5
restart env[0].name=MODE,env[0].value=enforce,config.mode=${MODE}
restart extraVolumes[0].name=k,extraVolumes[0].secret.secretName=k,config.claim_check.grace=6m
CASES
  echo "Upgrades restart the pods only for changes that cannot be reloaded, and the old pods keep their configuration."
}

# Each case: settings, and a part of the warning in the notes.
check_notes() {
  local setting wanted
  while read -r setting wanted; do
    [[ $(helm install notes deploy/helm/sizegate --dry-run=client --set 'bootstrapServers={kafka:9092}' --set "$setting" \
      2>/dev/null) == *"WARNING: $wanted"* ]] || fail "$setting: expected the warning \"$wanted\""
  done <<'CASES'
service.type=LoadBalancer listener.advertisedHost
service.type=NodePort,listener.advertisedHost=n listener.advertisedFirstNodePort
config.cluster.admin.sasl.password=p these secrets are stored in a ConfigMap: config.cluster.admin.sasl.password
config.claim_check.keys[0].secret=s these secrets are stored in a ConfigMap: config.claim_check.keys.0.secret
CASES
  echo "The notes warn about unreachable brokers and exposed secrets."
}

# expect OBJECT JSONPATH TEXT   compares a part of an installed object.
expect() {
  local actual
  actual=$(kubectl get "$1" -o "jsonpath=$2")
  [ "$actual" = "$3" ] || fail "$1 $2: expected $3, got $actual"
}

check_installed_ports() {
  local first='.spec.ports[?(@.name=="broker-0")]' last='.spec.ports[?(@.name=="broker-19")]'
  expect service/node-port-sizegate "{$first.port} {$first.nodePort} {$last.port} {$last.nodePort}" '30001 30001 30020 30020'
  expect service/node-port-sizegate '{.spec.ports[?(@.name=="kafka")].nodePort}' 30000
  expect deployment/node-port-sizegate '{..ports[?(@.name=="broker-19")].containerPort}' 9112
  expect service/gc-sizegate "{$first.port} {$first.targetPort}" '19093 broker-0'
  [[ $(helm get notes node-port) == *nodes.example.com:30000*30001-30020* ]] || fail "the notes lack the node ports"
  echo "The Service exposes the advertised ports."
}

# The CronJobs' pods have everything that a replica has. No selector of the replicas matches them or the hooks' pods.
check_jobs() {
  local name wanted args
  while read -r name wanted; do
    read -ra args <<<"$(kubectl get cronjob "gc-sizegate-$name" -o 'jsonpath={..containers[0].args[*]}')"
    [ "${args[*]}" = "$wanted" ] || fail "the arguments of the CronJob $name are ${args[*]}"
    "$sizegate" "${args[@]}" --help >/dev/null
  done <<'CASES'
gc claim gc --apply --gone-topics --trash-for 3d
divert-list divert list --max-rate 20MiB
CASES
  kubectl get cronjob,deployment,service,poddisruptionbudget,networkpolicy -l app.kubernetes.io/instance=gc -o json >"$work/gc.json"
  helm get hooks gc >"$work/hooks.yaml"
  python3 - "$work/gc.json" "$work/hooks.yaml" <<'P'
import json, sys, yaml
objects = {(o["kind"], o["metadata"]["name"]): o["spec"] for o in json.load(open(sys.argv[1]))["items"]}
pods = {o["metadata"]["name"]: o for o in yaml.safe_load_all(open(sys.argv[2])) if o and o["kind"] == "Pod"}
for name in "gc-sizegate-gc", "gc-sizegate-divert-list":
    pods[name] = objects.pop(("CronJob", name))["jobTemplate"]["spec"]["template"]
assert len(objects) == 8 and len(pods) == 4, (list(objects), list(pods))
# The validation hook needs no network.
for name, egress in {"check": None, "test": {53, 9092}, "divert-list": {53, 9092}, "gc": {53, 9092, 9094}}.items():
    name, selecting = f"gc-sizegate-{name}", []
    for key, spec in objects.items():
        selector = spec.get("selector") or spec["podSelector"]
        if selector.get("matchLabels", selector).items() <= pods[name]["metadata"]["labels"].items():
            selecting.append(key)
    assert selecting == ([("NetworkPolicy", name)] if egress else []), (name, selecting)
    if egress:
        ports = {port["port"] for rule in objects[selecting[0]]["egress"] for port in rule["ports"]}
        assert ports == egress, (name, ports)
replica = objects["Deployment", "gc-sizegate"]["template"]["spec"]
# gc-values.yaml adds one entry to each of gc's lists.
for name, end in ("gc-sizegate-gc", -1), ("gc-sizegate-divert-list", None):
    job = pods[name]["spec"]
    for key in "serviceAccountName", "securityContext", "automountServiceAccountToken":
        assert job[key] == replica[key], (name, key)
    for key in "image", "securityContext", "resources":
        assert job["containers"][0][key] == replica["containers"][0][key], (name, key)
    assert job["volumes"][:end] == replica["volumes"], name
    for key in "env", "volumeMounts":
        assert job["containers"][0][key][:end] == replica["containers"][0][key], (name, key)
P
  echo "The CronJobs run like a replica, and no selector of the replicas matches a job or a hook."
}

# Each case: settings that the chart must reject, and a part of its message.
check_rejections() {
  local setting wanted message
  while read -r setting wanted; do
    if message=$(helm template case deploy/helm/sizegate --kube-version "$kubernetes_version" \
      --set 'bootstrapServers={kafka:9092}' --set "$setting" 2>&1 >/dev/null); then fail "$setting was accepted"; fi
    [[ $message == *"$wanted"* ]] || fail "$setting: expected \"$wanted\" in $message"
  done <<'CASES'
listener.nodePortCount=552 9093-9644 include the admin port
listener.nodePortCount=10,listener.firstNodePort=9083 9083-9092 include listener.port
listener.advertisedFirstNodePort=65527 65527-65536 exceed 65535
listener.advertisedFirstNodePort=9092 change listener.advertisedFirstNodePort
listener.nodePortCount=5,listener.sni.bootstrap=k,listener.tls.secret=t listener.sni serves all brokers on one port
listener.nodePortCount=5,config.listener.node_ports.node_ids=1 does not follow config.listener.node_ports
config.listener.node_ports.count=${COUNT} must be a positive number
service.type=NodePort,listener.advertisedFirstNodePort=30093 requires listener.advertisedHost
service.type=NodePort,listener.advertisedFirstNodePort=30093,listener.advertisedHost=n,service.bootstrapNodePort=30102 include service.bootstrapNodePort
service.bootstrapNodePort=30092 requires service.type NodePort or LoadBalancer
adminSasl.mechanism=PLAIN,adminSasl.secret=s,config.cluster.admin.sasl.token_file=/t remove one of them
config.admin.bind=127.0.0.1:9644 the probes cannot reach
config.listener.bind=0.0.0.0:7000 set listener.port to 7000
divertList.enabled=true,divertList.schedule=null divertList.schedule is required
gc.enabled=true requires config.claim_check
gc.enabled=true,config.claim_check.store=s3://b,config.claim_check.mirrors[0].cluster_id=west can read the mirror west
gc.enabled=true,config.claim_check.store=s3://b,config.claim_check.reference_store=file:///r cannot reach config.claim_check.reference_store
gc.enabled=true,config.claim_check.store=file:///c,extraVolumes[0].name=c,extraVolumes[0].emptyDir.medium=Memory,extraVolumeMounts[0].name=c,extraVolumeMounts[0].mountPath=/c cannot reach config.claim_check.store
CASES
  echo "The chart explains contradictory values."
}

check_examples() {
  apply -f deploy/kubernetes/sidecar.yaml -f deploy/kubernetes/sidecar-monitor.yaml >/dev/null
  # Strimzi's CRDs are not installed, so only the example's built-in kinds are applied.
  python3 -c '
import sys, yaml
yaml.safe_dump_all([d for d in yaml.safe_load_all(sys.stdin) if d and d["apiVersion"] != "kafka.strimzi.io/v1"], sys.stdout)
' <deploy/kubernetes/strimzi.yaml | apply -f - >/dev/null
  echo "The API server accepts the sidecar example and the Strimzi example's NetworkPolicy."
}

# memory BUDGET LIMIT   the memory of the rendered pod (LIMIT may be empty), or nothing where the chart refuses
memory() {
  helm template memory deploy/helm/sizegate --show-only templates/deployment.yaml --kube-version "$kubernetes_version" \
    --set 'bootstrapServers={kafka:9092}' --set-string "config.memory.budget=$1" --set-string "resources.limits.memory=$2" \
    2>/dev/null | sed -n '/limits:/,/requests:/s/ *memory: *//p'
}

check_memory() {
  local budget limit wanted
  while read -r budget limit wanted; do
    [ "$limit" = - ] && limit=''
    [ "$(memory "$budget" "$limit")" = "${wanted:-}" ] ||
      { echo "budget $budget, limit ${limit:-none}: not ${wanted:-refused}, but $(memory "$budget" "$limit")" && exit 1; }
  done <<'CASES'
512MiB - 768Mi
256mib - 512Mi
1.5GiB - 1792Mi
${BUDGET} - 768Mi
${BUDGET} 300Mi 300Mi
lots -
1GiB - 1280Mi
1GB - 1210Mi
1536 - 257Mi
512MiB 640Mi 640Mi
512MiB 639Mi
512MiB 1G 1G
4GiB 768Mi
CASES
  echo "The pod's memory follows the budget."
}

# render TEMPLATE SETTING   one template of the chart as a line of JSON, or nothing where the chart refuses
render() {
  helm template case deploy/helm/sizegate --show-only "templates/$1.yaml" --kube-version "$kubernetes_version" \
    --set 'bootstrapServers={kafka:9092},networkPolicy.enabled=true,serviceMonitor.enabled=true' --set "$2" 2>/dev/null |
    python3 -c 'import json, sys, yaml; print(json.dumps([None, *filter(None, yaml.safe_load_all(sys.stdin))][-1], sort_keys=True, separators=(",", ":")))' || true
}

# Each case: a template, settings, and text that the result contains or, after a `!`, does not contain.
check_values() {
  local template setting wanted result
  while read -r template setting wanted; do
    result=$(render "$template" "$setting")
    case $wanted in
      !*) [ "$result" != null ] && [[ $result != *"${wanted:1}"* ]] ;;
      *) [[ $result == *"$wanted"* ]] ;;
    esac || { echo "$template with $setting: expected $wanted in $result" && exit 1; }
  done <<'CASES'
deployment config.claim_check.store=s3://b "resources":{"limits":{"memory":"1280Mi"},"requests":{"cpu":"250m","memory":"1280Mi"}}
deployment config.claim_check.store=s3://b,config.memory.budget=1GiB "limits":{"memory":"2304Mi"}
deployment config.claim_check.store=s3://b,resources.limits.memory=768Mi "limits":{"memory":"768Mi"}
deployment resources.limits.memory=64Mi "resources":{"limits":{"memory":"64Mi"},"requests":{"cpu":"250m","memory":"64Mi"}}
deployment config.memory.limit=256MiB "limits":{"memory":"256Mi"}
deployment resources.limits=null "resources":{"requests":{"cpu":"250m","memory":"768Mi"}}
deployment resources.limits.cpu=2,resources.limits.memory=null "limits":{"cpu":2}
deployment resources.requests=null "resources":{"limits":{"memory":"768Mi"}}
deployment resources=null "resources":{}
deployment resources.limits.memory=1Ti "limits":{"memory":"1Ti"}
validation config.mode=enforce "activeDeadlineSeconds":240
validation validation.activeDeadlineSeconds=30 "activeDeadlineSeconds":30
networkpolicy config.mode=enforce !"port":443
networkpolicy config.claim_check.store=file:///claims !"port":443
networkpolicy config.claim_check.store=gs://b "port":443
networkpolicy config.claim_check.store=s3://b,config.claim_check.store_options.endpoint=http://minio:9000/ "port":9000
networkpolicy config.claim_check.store=s3://b,config.claim_check.store_options.endpoint=http://minio "port":80,
networkpolicy config.claim_check.store=s3://b,env[0].name=AWS_ENDPOINT_URL,env[0].value=https://ceph:7480 "port":7480
networkpolicy config.claim_check.store=s3://b,networkPolicy.storePorts={8443} {"ports":[{"port":8443,"protocol":"TCP"}]}
networkpolicy config.claim_check.store=file:///a,config.claim_check.reference_store=file:///r !"port":443
networkpolicy config.claim_check.store=file:///a,config.claim_check.reference_store=s3://r "port":443
networkpolicy config.claim_check.store=s3://b,config.claim_check.reference_store=s3://r,config.claim_check.reference_store_options.endpoint=http://minio:9000 "port":9000
networkpolicy config.cluster.admin.bootstrap_servers={a:9098,b:9098} {"ports":[{"port":9092,"protocol":"TCP"},{"port":9098,"protocol":"TCP"}]}
networkpolicy config.cluster.admin.bootstrap_servers=a:9098 "port":9098
networkpolicy config.cluster.admin.sasl.oauth.token_endpoint=https://idp:8443/token "port":8443
networkpolicy config.cluster.admin.sasl.oauth.token_endpoint=https://idp/token "port":443
networkpolicy config.cluster.admin.sasl.aws_msk_iam.region=eu-west-1 "port":443
networkpolicy config.cluster.admin.sasl.aws_msk_iam.region=eu-west-1,networkPolicy.loginPorts={80} {"ports":[{"port":80,"protocol":"TCP"}]}
networkpolicy listener.nodePortCount=551 "port":"broker-550"
configmap listener.nodePortCount=20 !node_ids
configmap listener.nodeIds=1-3,listener.advertisedFirstNodePort=30093 advertised_first: 30093
deployment config.listener.node_ports.count=20 {"containerPort":9112,"name":"broker-19"
deployment config.admin.bind=0.0.0.0:8080 {"containerPort":8080,"name":"admin"
deployment podSecurityContext.runAsUser=null,podSecurityContext.runAsGroup=null,podSecurityContext.fsGroup=null !65532
deployment securityContext.runAsUser=1000 "runAsUser":1000
deployment image.digest=sha256:0000000000000000000000000000000000000000000000000000000000000000 "image":"sizegate@sha256:0
deployment envFrom[0].secretRef.name=s "envFrom":[{"secretRef":{"name":"s"}}]
deployment extraArgs={--workers=2} "25s","--workers=2"]
deployment gc=null,divertList=null,validation=null "kind":"Deployment"
gc config.claim_check.store=s3://b null
gc gc.enabled=true,networkPolicy.enabled=false,config.claim_check.store=s3://b "gc","operator":"In","values":[1]}
divert-list config.mode=enforce null
divert-list divertList.enabled=true,networkPolicy.enabled=false !onExitCodes
divert-list divertList.enabled=true,networkPolicy.enabled=false,divertList.activeDeadlineSeconds=0 !activeDeadlineSeconds
divert-list divertList.enabled=true,networkPolicy.enabled=false "schedule":"47 8 * * *"
tests/cluster config.cluster.admin.sasl.aws_msk_iam.region=eu-west-1 "serviceAccountName":"case-sizegate"
monitoring config.mode=enforce !authorization
monitoring adminToken.secret=t "authorization":{"credentials":{"key":"token","name":"t"},"type":"Bearer"}
monitoring config.admin.metrics_require_token=true null
configmap adminToken.secret=t token_file: /etc/sizegate-admin-token/token
deployment adminToken.secret=t {"mountPath":"/etc/sizegate-admin-token","name":"admin-token","readOnly":true}
deployment adminToken.secret=t {"name":"admin-token","secret":{"defaultMode":288,"secretName":"t"}}
tests/cluster adminToken.secret=t {"mountPath":"/etc/sizegate-admin-token","name":"admin-token","readOnly":true}
tests/cluster adminToken.secret=t {"name":"admin-token","secret":{"defaultMode":288,"secretName":"t"}}
CASES
  echo "The resources, ports, network policy and admin token follow the values."
}

# The chart's schema must reject an invalid `config` before anything is installed.
check_schema() {
  local fine setting helm_says
  while read -r fine setting; do
    helm_says=refused
    helm template schema deploy/helm/sizegate --kube-version "$kubernetes_version" --set 'bootstrapServers={kafka:9092}' \
      --set "$setting" >/dev/null 2>&1 && helm_says=fine
    [ "$helm_says" = "$fine" ] || { echo "config, $setting: not $fine, but $helm_says" && exit 1; }
  done <<'CASES'
fine config.mode=enforce
fine config.mode=${MODE}
fine config.near_limit=0.9
fine config.rules[0].name=a,config.rules[0].topics={a\,b},config.rules[0].limits.record_bytes=64KiB
fine config.rules[0].name=a,config.rules[0].topics=a,config.rules[0].offload.redeem=false
fine config.claim_check.store_options.region=eu-west-1
refused config.mood=enforce
refused config.mode=enforced
refused config.limits.record_byte=64KiB
refused config.rules[0].limits.record_bytes.max=64KiB
refused config.telemetry.histograms=some
refused config.listener=9092
CASES
  echo "The schema accepts valid keys and rejects invalid ones."
}

# The config in a rendered ConfigMap. Files it names are mounted in the pod only: certificates stand in for them.
check_config() {
  if [ ! -f "$work/ca.crt" ]; then
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=stands-in -days 1 \
      -keyout "$work/tls.key" -out "$work/tls.crt" 2>/dev/null
    cp "$work/tls.crt" "$work/ca.crt"
  fi
  python3 - "$1" "$work" <<'P'
import pathlib, sys, yaml
work = pathlib.Path(sys.argv[2])
documents = yaml.safe_load_all(open(sys.argv[1]))
config = next(d["data"]["sizegate.yaml"] for d in documents if d and d["kind"] == "ConfigMap")
for folder in ("sizegate-tls", "sizegate-cluster-tls", "sizegate-sasl", "sizegate-admin-token", "sizegate-claim-keys"):
    (work / folder).mkdir(exist_ok=True)
    for file in ("password", "token", "k1"):
        (work / folder / file).write_text("a-stand-in-of-more-than-thirty-two-bytes\n")
    for file in ("tls.crt", "tls.key", "ca.crt"):
        (work / folder / file).write_bytes((work / file).read_bytes())
    config = config.replace(f"/etc/{folder}/", f"{work}/{folder}/")
(work / "sizegate.yaml").write_text(config)
P
  "$sizegate" check --config "$work/sizegate.yaml" >/dev/null
}

check_units() {
  need systemd-analyze systemd
  local unit figure
  # `verify` looks for the program.
  for unit in deploy/systemd/*.{service,timer}; do
    sed "s|/usr/local/bin/sizegate|$(realpath "$sizegate")|" "$unit" >"$work/${unit##*/}"
  done
  systemd-analyze verify --man=no "$work"/*.{service,timer}
  sandbox() { sed -n '/^DynamicUser=/,/^\[/{/^[A-Z]/p}' "deploy/systemd/$1"; }
  for unit in sizegate{,-gc,-divert-list}.service; do
    diff <(sandbox sizegate.service) <(sandbox "$unit") || fail "the sandbox of $unit differs from that of sizegate.service"
    figure=$(systemd-analyze security --offline=yes --threshold=15 "$work/$unit" | sed -n 's/.*exposure level.*: \([0-9.]*\).*/\1/p')
    echo "$unit is valid and has an exposure level of $figure."
  done
}

[ -x "$sizegate" ] || cargo build --locked
install_tools
prepare_api_server
check_chart
check_guide
check_gitops
check_installed_ports
check_jobs
check_upgrades
check_notes
check_rejections
check_stores
check_spreading_values
check_examples
check_memory
check_values
check_schema
check_units
find deploy -name '*.yaml' -not -path '*/helm/*' -print0 | xargs -0 python3 -c '
import sys, yaml
for path in sys.argv[1:]: list(yaml.safe_load_all(open(path)))
print(len(sys.argv) - 1, "YAML files parse.")'
check_placement
echo "All checks of deploy/ passed."

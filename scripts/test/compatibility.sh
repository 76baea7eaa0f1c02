#!/usr/bin/env bash
# compatibility.sh [--errors | --zookeeper VERSION] [CLIENT...]   runs real clients through sizegate and writes the table in docs/reference/clients.md
#
# Each client sends a valid record, an oversized one and another valid one, and must read back exactly the valid ones.
# It then reads compressed batches that mix ordinary and offloaded values, in every codec, and must return every byte.
# A codec counts as unsupported only if the client also fails on a control topic that bypasses sizegate.
# The run takes a few minutes and downloads additional clients. With CLIENT arguments, only those clients run and the
# table is not rewritten. Set SIZEGATE_BIN to test an existing binary instead of building one.
# --errors saves the clients' size errors in tests/data/errors instead. --zookeeper uses that release of Kafka with ZooKeeper.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/lib.sh
broker=$latest_kafka mode=table provoking=()
case ${1:-} in
  --errors) mode=errors && shift ;;
  --zookeeper) mode=zookeeper broker=$2 && shift 2 ;;
esac
. tests/compatibility/errors.sh
dir=$(mktemp -d)
python=$(scripts/install/python-env.sh)

# reads BOOTSTRAP TOPIC COMMAND...   succeeds if the client reads exactly the values that mixed.py wrote
reads() {
  rm -f "$dir/values"
  timeout 90 "${@:3}" "bootstrap=$1" "topic=$2" "values=$dir/values" >"$dir/error" 2>&1 </dev/null &&
    cmp "$dir/expected" "$dir/values" >>"$dir/error" 2>&1 && return
  echo "reading $2 from $1 failed:" >&2
  tail -20 "$dir/error" >&2
  return 1
}

# read_codecs COMMAND...   prints CODEC=yes, CODEC=failed or CODEC=unsupported for each codec
read_codecs() {
  local codec result
  for codec in $codecs; do
    if reads "$bootstrap" "mixed-$codec" "$@"; then
      result=yes
    elif reads "127.0.0.1:$port" "control-$codec" "$@"; then
      result=failed
    else
      result=unsupported
    fi
    printf '%s=%s ' "$codec" "$result"
  done
}

# create_topic NAME [KEY=VALUE]
create_topic() {
  "$python" - "127.0.0.1:$port" "$@" <<'PYTHON'
import sys
from confluent_kafka.admin import AdminClient, NewTopic
admin = AdminClient({"bootstrap.servers": sys.argv[1]})
config = dict(pair.split("=") for pair in sys.argv[3:])
admin.create_topics([NewTopic(sys.argv[2], 1, 1, config=config)])[sys.argv[2]].result(60)
PYTHON
}

# Turns the broker's properties into those of a broker with ZooKeeper, and starts both.
start_with_zookeeper() {
  local java=(java @scripts/kafka/jvm.options -Xmx512m -cp "$(scripts/install/kafka-libs.sh "$broker" zookeeper)/*")
  printf 'dataDir=%s\nclientPort=%s\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\n' \
    "$dir/zookeeper" $((port + 1)) >"$dir/zookeeper.properties"
  "${java[@]}" org.apache.zookeeper.server.ZooKeeperServerMain "$dir/zookeeper.properties" >"$dir/zookeeper.log" 2>&1 </dev/null &
  zookeeper=$!
  sed -i -e '/^process.roles\|^controller\./d' -e 's/,CONTROLLER:.*//' -e 's/^node.id/broker.id/' "$dir/kafka/server.properties"
  echo "zookeeper.connect=127.0.0.1:$((port + 1))" >>"$dir/kafka/server.properties"
  "${java[@]}" kafka.Kafka "$dir/kafka/server.properties" >"$dir/kafka.log" 2>&1 </dev/null &
  kafka=$!
  wait_for_line "$dir/kafka.log" "id=1] started" "$kafka"
}

# one NAME VERSION COMMAND...   runs a client and records its result
# If `consumer_jars` names a folder, the Java consumer in it reads the compressed batches instead of COMMAND.
wanted=("$@")
one() {
  local name=$1 version=$2 topic out decoded through='' code=0
  shift 2
  if [ ${#wanted[@]} -gt 0 ] && [[ " ${wanted[*]} " != *" $name "* ]]; then return; fi
  topic=$(tr 'A-Z' 'a-z' <<<"$name-$version" | tr -c 'a-z0-9\n' -)
  if [ $mode = errors ]; then provoke "$topic" "$@" && return; fi
  topic=compatibility-$topic
  create_topic "$topic"
  out=$(timeout 300 "$@" "bootstrap=$bootstrap" "topic=$topic" 2>"$dir/error" </dev/null) || code=$?
  echo "$name $version: $code $out" >&2
  [ $code = 0 ] || tail -40 "$dir/error" >&2
  if [ -n "${consumer_jars:-}" ]; then
    set -- "${java_quiet[@]}" -cp "$dir/java-client:$consumer_jars/*" CompatibilityValues
    [ "$name" = kafka-clients ] || through="tested only through its kafka-clients"
  fi
  decoded=$(read_codecs "$@")
  echo "$name $version: $decoded" >&2
  printf '%s\t%s\t%s\t%s\t%s\t%s\n' "$name" "$version" "$code" "$decoded" "$through" "$(tail -1 <<<"$out")" >>"$dir/results"
}

# framework SET   compiles tests/compatibility/java/SET against the jars of that set; prints its class path
framework() {
  local jars
  jars=$(scripts/install/kafka-libs.sh "$latest_kafka" "$1")
  javac --release 25 -proc:none -cp "$jars/*" -sourcepath tests/compatibility/java/client -d "$dir/java-$1" \
    tests/clients/java/Cli.java "tests/compatibility/java/$1"/*.java
  echo "$dir/java-$1:$jars/*"
}
java_quiet=(java @scripts/kafka/jvm.options -Dorg.slf4j.simpleLogger.defaultLogLevel=off)

java_client() {
  consumer_jars=$(scripts/install/kafka-libs.sh "$1" client) one kafka-clients "$1" "${java_quiet[@]}" \
    -cp "$(scripts/install/java-classes.sh):$(scripts/install/kafka-libs.sh "$1" client)/*" Compatibility
}

version_of() { sed -n "s/^$1==//p" "$2"; }
node_version_of() { sed -n "s|.*\"$1\": \"\(.*\)\".*|\1|p" tests/compatibility/node/package.json; }
go_version_of() { sed -n "s|.*$1 v\([0-9.]*\)$|\1|p" tests/compatibility/go/go.mod; }

need_rust
if [ -z "${SIZEGATE_BIN:-}" ]; then
  cargo build --release --locked --quiet -p sizegate --bin sizegate </dev/null
  SIZEGATE_BIN=target/release/sizegate
fi
python2=$(python_venv kafka-python-2 tests/compatibility/python/kafka-python-2.txt)
python3=$(python_venv kafka-python-3 tests/compatibility/python/kafka-python-3.txt)
modules=$(scripts/install/platformatic-env.sh)
go=$(go_programs tests/compatibility/go)/compatibility
framework client >/dev/null
rskafka=$(scripts/install/rskafka-clients.sh)

port=$(free_ports 6)
trap 'end_process "${sizegate:-}" 2>/dev/null; end_process "${kafka:-}" 2>/dev/null; end_process "${zookeeper:-}" 2>/dev/null; rm -rf "$dir"' EXIT
scripts/kafka/kafka-properties.sh "$dir/kafka" "$port"
if [ $mode = errors ]; then echo socket.request.max.bytes=500000 >>"$dir/kafka/server.properties"; fi
if [ $mode = zookeeper ]; then
  start_with_zookeeper
else
  scripts/kafka/kafka-node.sh "$broker" "$dir/kafka" >"$dir/kafka.log" 2>&1 </dev/null &
  kafka=$!
  wait_for_line "$dir/kafka.log" "Kafka Server started" "$kafka"
fi
bootstrap=127.0.0.1:$((port + 2))
mkdir "$dir/store"
head -c 32 /dev/urandom | base64 >"$dir/key"
cat >"$dir/sizegate.yaml" <<YAML
cluster: {bootstrap_servers: ["127.0.0.1:$port"]}
listener: {bind: "$bootstrap", advertised_host: 127.0.0.1, node_ports: {first: $((port + 3)), node_ids: 1-1}}
admin: {bind: "127.0.0.1:$((port + 4))"}
claim_check: {store: "file://$dir/store", keys: [{id: k1, secret_file: "$dir/key"}]}
rules:
  - {name: small, topics: ["compatibility-*", "a.compatibility-*"], limits: {record_bytes: 64KiB}}
  - {name: codec, topics: ["codec-*"], codecs: {allow: [zstd], above: 16KiB, unless_incompressible: false}}
  - {name: forwarded, topics: ["forwarded-*"], limits: {batch_bytes: none}}
  - {name: mixed, topics: ["mixed-*"], limits: {record_bytes: 64KiB}, action: offload, offload: {above: 64KiB}}
YAML
"$SIZEGATE_BIN" run --config "$dir/sizegate.yaml" >"$dir/sizegate.log" 2>&1 </dev/null &
sizegate=$!
wait_for_line "$dir/sizegate.log" "$bootstrap" "$sizegate"
if [ $mode = errors ]; then
  mkdir -p "$errors_dir"
else
  codecs=$("$python" tests/compatibility/python/mixed.py "$bootstrap" "127.0.0.1:$port" "$dir/expected")
fi

versions=(3.9.1 4.1.1 4.3.0 "$latest_kafka")
[ $mode = table ] || versions=("$latest_kafka")
for version in "${versions[@]}"; do java_client "$version"; done
# The Python package's version can differ from that of the library in it.
one librdkafka "$("$python" -c 'import confluent_kafka; print(confluent_kafka.libversion()[0])')" \
  "$python" tests/compatibility/python/client.py client=confluent
one kafka-python "$(version_of kafka-python tests/compatibility/python/kafka-python-3.txt)" \
  "$python3" tests/compatibility/python/client.py client=kafka-python
one kafka-python "$(version_of kafka-python tests/compatibility/python/kafka-python-2.txt)" \
  "$python2" tests/compatibility/python/client.py client=kafka-python
one aiokafka "$(version_of aiokafka tests/clients/python/requirements.txt)" \
  "$python" tests/compatibility/python/client.py client=aiokafka
one kafkajs "$(node_version_of kafkajs)" \
  env "NODE_PATH=$modules" node tests/compatibility/node/client.mjs client=kafkajs
one platformatic "$(node_version_of @platformatic/kafka)" \
  env "NODE_PATH=$modules" node tests/compatibility/node/client.mjs client=platformatic
one franz-go "$(go_version_of franz-go)" "$go" client=franz
one kafka-go "$(go_version_of kafka-go)" "$go" client=kafka-go
one sarama "$(go_version_of sarama)" "$go" client=sarama
one rskafka "$(sed -n 's/^rskafka = "=\(.*\)"/\1/p' tests/compatibility/rskafka/Cargo.toml)" \
  "$rskafka/compatibility-rskafka"
one "Spring Kafka" "$(sed -n 's|.*<spring-kafka.version>\(.*\)</.*|\1|p' scripts/kafka/pom.xml)" \
  "${java_quiet[@]}" -cp "$(framework spring)" CompatibilitySpring
one "Kafka Streams" "$latest_kafka" "${java_quiet[@]}" -cp "$(framework streams)" CompatibilityStreams
consumer_jars=$(scripts/install/kafka-libs.sh "$latest_kafka" connect) \
  one "Kafka Connect" "$latest_kafka" "$python" tests/compatibility/python/connect.py client=connect \
  "jars=$(scripts/install/kafka-libs.sh "$latest_kafka" connect)" "direct=127.0.0.1:$port" "port=$((port + 5))"
consumer_jars=$(scripts/install/kafka-libs.sh "$latest_kafka" mirror) \
  one "MirrorMaker 2" "$latest_kafka" "$python" tests/compatibility/python/connect.py client=mirrormaker2 \
  "jars=$(scripts/install/kafka-libs.sh "$latest_kafka" mirror)" "direct=127.0.0.1:$port" "port=$((port + 5))"

case $mode in
  errors) provoke_others ;;
  zookeeper)
    "$SIZEGATE_BIN" check --config "$dir/sizegate.yaml" --cluster --fail-on error --ignore claim_fallback_missing \
      --ignore claim_retention_short | tail -1
    python3 tests/compatibility/table.py "$dir/results" "$broker"
    ;;
  table) python3 tests/compatibility/table.py "$dir/results" "$broker" $([ ${#wanted[@]} -gt 0 ] || echo docs/reference/clients.md) ;;
esac

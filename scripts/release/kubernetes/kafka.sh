# shellcheck shell=bash disable=SC2154
# A broker on the node, under the name that the examples use: kafka.kafka.svc.

start_kafka() {
  : >"$work/kafka.log"
  scripts/kafka/kafka-node.sh "$latest_kafka" "$work/kafka" >>"$work/kafka.log" 2>&1 </dev/null &
  kafka_pid=$!
  eventually "Kafka has started" grep -q "Kafka Server started" "$work/kafka.log"
}

stop_kafka() { end_process "$kafka_pid"; }

# The broker advertises the Service's name, so sizegate resolves that name for every connection.
install_kafka() {
  scripts/kafka/kafka-properties.sh "$work/kafka" 9092
  sed -i -e "/^listeners=/s|PLAIN://127.0.0.1|PLAIN://$host|" -e '/^advertised/s|127.0.0.1|kafka.kafka.svc|' \
    -e '/^auto.create.topics/s|false|true|' "$work/kafka/server.properties"
  apply -f - >/dev/null <<YAML
{apiVersion: v1, kind: Namespace, metadata: {name: kafka}}
---
{apiVersion: v1, kind: Service, metadata: {name: kafka, namespace: kafka}, spec: {ports: [{name: kafka, port: 9092}]}}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: kafka, namespace: kafka, labels: {kubernetes.io/service-name: kafka}}
addressType: IPv4
endpoints: [{addresses: [$host]}]
ports: [{name: kafka, port: 9092}]
YAML
  start_kafka
  eventually "Kafka answers at its Service" kcat -L -b kafka.kafka.svc:9092
}

has_topic() { [[ $(kcat -L -b "$host:9092" -t "$1") == *'partition 0, leader 1'* ]]; }

# create_topic NAME   relies on the broker to create the topic that a client asks for.
create_topic() { eventually "the topic $1 exists" has_topic "$1"; }

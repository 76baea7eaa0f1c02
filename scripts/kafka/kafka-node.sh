#!/usr/bin/env bash
# kafka-node.sh VERSION DIR [JVM OPTIONS]   becomes the Kafka broker that DIR/server.properties describes
#
# Formats the storage first if it is new (kafka-format.sh). The log goes to stdout; the node serves when it says
# "Kafka Server started". Environment: KAFKA_HEAP (512m); KAFKA_JAVA_OPTS, which is split at spaces.
set -euo pipefail
version=${1:?usage: kafka-node.sh VERSION DIR}
dir=${2:?usage: kafka-node.sh VERSION DIR}
here=$(dirname "$0")

"$here/kafka-format.sh" "$version" "$dir"
exec "$here/kafka-java.sh" "$version" "$dir" -Xms64m "-Xmx${KAFKA_HEAP:-512m}" ${KAFKA_JAVA_OPTS:-} "${@:3}" \
  kafka.Kafka "$dir/server.properties"

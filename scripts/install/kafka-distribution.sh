#!/usr/bin/env bash
# kafka-distribution.sh VERSION   lays out Kafka's jars and tools as its distribution does, and prints the folder
#
# The tools log warnings to standard error through Log4j 2, which stops logging as soon as the JVM begins to exit. Documented
# commands are tested with these tools, because another logger prints errors that users never see.
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/lib.sh
. scripts/lib.sh

jars=$(scripts/install/kafka-libs.sh "${1:?usage: kafka-distribution.sh VERSION}" distribution)
home=$jars-$(cat scripts/install/kafka-distribution.sh scripts/kafka/jvm.options | cksum | cut -d' ' -f1)

# launcher NAME [CLASS]
launcher() {
  cat >"$home/bin/kafka-$1.sh" <<LAUNCHER
#!/bin/sh
home=\$(cd "\$(dirname "\$0")/.." && pwd)
exec java "@\$home/config/jvm.options" -Xmx512m "-XX:\${ARCHIVE_OPTION:-SharedArchiveFile}=\$home/tools.jsa" \\
  "-Dlog4j2.configurationFile=\$home/config/tools-log4j2.properties" -cp "\$home/libs/*" ${2:-} "\$@"
LAUNCHER
  chmod +x "$home/bin/kafka-$1.sh"
}

# Saves the classes that a tool loads until it fails to reach a broker, which saves the tools a third of their CPU time.
# They also work without that archive.
archive_classes() {
  printf '%s=100\n' request.timeout.ms default.api.timeout.ms >"$home/config/impatient.properties"
  ARCHIVE_OPTION=ArchiveClassesAtExit "$home/bin/kafka-topics.sh" --bootstrap-server 127.0.0.1:1 --create --topic none \
    --command-config "$home/config/impatient.properties" >/dev/null 2>&1 </dev/null 9>&- || true
}

lay_out() {
  mkdir -p "$home"/{bin,config}
  cp scripts/kafka/jvm.options "$home/config"
  ln -sfn ../distribution "$home/libs"
  cat >"$home/config/tools-log4j2.properties" <<'PROPERTIES'
appender.stderr.type = Console
appender.stderr.name = STDERR
appender.stderr.target = SYSTEM_ERR
appender.stderr.layout.type = PatternLayout
appender.stderr.layout.pattern = [%d] %p %m (%c)%n
rootLogger = WARN, STDERR
PROPERTIES
  launcher run-class
  launcher topics org.apache.kafka.tools.TopicCommand
  launcher configs org.apache.kafka.tools.ConfigCommand
  launcher console-producer org.apache.kafka.tools.ConsoleProducer
  launcher producer-perf-test org.apache.kafka.tools.ProducerPerformance
  launcher broker-api-versions org.apache.kafka.tools.BrokerApiVersionsCommand
  archive_classes
}

once "$home" "$jars.lock" lay_out
echo "$home"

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
home=$jars-$(cksum <scripts/install/kafka-distribution.sh | cut -d' ' -f1)

# launcher NAME [CLASS]
launcher() {
  cat >"$home/bin/kafka-$1.sh" <<LAUNCHER
#!/bin/sh
home=\$(cd "\$(dirname "\$0")/.." && pwd)
exec java -Xmx512m -XX:TieredStopAtLevel=1 "-Dlog4j2.configurationFile=\$home/config/tools-log4j2.properties" \\
  -cp "\$home/libs/*" ${2:-} "\$@"
LAUNCHER
  chmod +x "$home/bin/kafka-$1.sh"
}

lay_out() {
  mkdir -p "$home"/{bin,config}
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
}

once "$home" "$jars.lock" lay_out
echo "$home"

#!/usr/bin/env bash
# java-classes.sh [SET] [VERSION]   compiles the client programs in tests/clients/java once; prints their folder
#
# SET is client (the default: what every kafka-clients since 3.9 can run), kafka4 (needs kafka-clients 4),
# streams (needs kafka-streams), spring (needs Spring Kafka), debezium (needs Debezium), connect (plugins of Kafka Connect), host (many brokers in one
# JVM), reference (a broker's own reader of batches), soak (`make soak`) or steady (`make check-kubernetes`). Each is compiled
# against the latest release and runs with the jars of other releases too.
#
# With VERSION, for client only, it prints a jar of them instead. Beside it, JAR.VERSION.jsa is an archive of the classes
# that clients of that release load: with -XX:SharedArchiveFile a program takes half the CPU to start. No archive is no
# harm.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/lib.sh

set_name=${1:-client}
version=${2:-}
case $set_name in
  client) sources=tests/clients/java && jars=client ;;
  kafka4 | soak | steady) sources=tests/clients/java/$set_name && jars=client ;;
  streams | spring | debezium | connect) sources=tests/clients/java/$set_name && jars=$set_name ;;
  host) sources=tests/clients/java/host && jars=broker ;;
  reference) sources=tests/clients/reference && jars=broker ;;
  *)
    echo "no such set: $set_name (client, kafka4, streams, spring, debezium, connect, host, reference, soak, steady)" >&2
    exit 64
    ;;
esac

# By content, not by date: a fresh clone of an unchanged program finds its classes.
key=$(cat scripts/kafka/pom.xml tests/clients/java/Cli.java "$sources"/*.java | cksum | tr ' ' '-')
classes=$(real_cache)/classes/$set_name-$latest_kafka-$key
compile() {
  need_java
  rm -rf ".cache/classes/$set_name-"*
  mkdir -p "$classes"
  # The source path brings Cli.java, by which every program reads its arguments and prints.
  javac -J-XX:TieredStopAtLevel=1 -J-XX:+UseSerialGC --release 25 -proc:none -Xlint:all,-serial -Werror \
    -cp "$(scripts/install/kafka-libs.sh "$latest_kafka" "$jars")/*" -sourcepath tests/clients/java -d "$classes" "$sources"/*.java >&2
  if [ -d "$sources/META-INF" ]; then cp -r "$sources/META-INF" "$classes"; fi
}
once "$classes" ".cache/classes/.lock-$set_name" compile
if [ -z "$version" ]; then echo "$classes" && exit; fi

jar=$classes.jar
if [ ! -f "$jar.$version.jsa" ]; then
  exec 9>".cache/classes/.lock-$set_name"
  flock 9
  [ -f "$jar" ] || { jar --create --file "$jar.$$" -C "$classes" . && mv "$jar.$$" "$jar"; }
  if [ ! -f "$jar.$version.jsa" ]; then
    java @scripts/kafka/jvm.options -Dorg.slf4j.simpleLogger.defaultLogLevel=off \
      -XX:ArchiveClassesAtExit="$jar.$$.jsa" \
      -cp "$jar:$(scripts/install/kafka-libs.sh "$version" client)/*" LoadClasses >/dev/null 2>&1 </dev/null 9>&- || true
    mv "$jar.$$.jsa" "$jar.$version.jsa" 2>/dev/null || true
  fi
fi
echo "$jar"

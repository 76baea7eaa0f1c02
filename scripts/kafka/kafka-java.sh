#!/usr/bin/env bash
# kafka-java.sh VERSION DIR [OPTIONS] CLASS [ARGUMENTS]   becomes a JVM with the jars of a broker
#
# Its log goes to stdout, its temporary files into DIR. Environment: KAFKA_CLASSES, a folder of classes beside the jars.
set -euo pipefail
version=${1:?usage: kafka-java.sh VERSION DIR [OPTIONS] CLASS [ARGUMENTS]}
dir=${2:?usage: kafka-java.sh VERSION DIR [OPTIONS] CLASS [ARGUMENTS]}
here=$(cd "$(dirname "$0")" && pwd)
jars=$("$here/../install/kafka-libs.sh" "$version" broker)

flags=("@$here/jvm.options" "@$here/broker.options" "-Djava.io.tmpdir=$dir")
# The classes come from an archive that kafka-libs.sh made (without it, or for another JVM, Java loads them one by one).
[ -f "$jars.jsa" ] && flags+=("-XX:SharedArchiveFile=$jars.jsa")
exec java "${flags[@]}" -cp "$jars/*${KAFKA_CLASSES:+:$KAFKA_CLASSES}" "${@:3}"

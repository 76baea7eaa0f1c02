#!/usr/bin/env bash
# kafka-format.sh VERSION DIR   formats the storage that DIR/server.properties describes, if it is new
#
# Environment: KAFKA_CLUSTER_ID (16 bytes, base64url), the same for all nodes of one cluster; KAFKA_FORMAT_ARGS, more
# arguments for the format, one a line.
set -euo pipefail
version=${1:?usage: kafka-format.sh VERSION DIR}
dir=${2:?usage: kafka-format.sh VERSION DIR}
here=$(cd "$(dirname "$0")" && pwd)
cluster_id=${KAFKA_CLUSTER_ID:-c2l6ZWdhdGUgdGVzdHMuLg}
[ -e "$dir/data/meta.properties" ] && exit

# What a format writes is the same for every node but for three ids, so a JVM makes it once for each release and
# set of arguments.
formatted=$("$here/../install/kafka-libs.sh" "$version" broker).formatted-$(printf '%s' "${KAFKA_FORMAT_ARGS:-}" | cksum | tr ' ' -)
if [ ! -d "$formatted" ]; then
  more=()
  [ -n "${KAFKA_FORMAT_ARGS:-}" ] && mapfile -t more <<<"$KAFKA_FORMAT_ARGS"
  "$here/kafka-java.sh" "$version" "$dir" kafka.tools.StorageTool format \
    -t "$cluster_id" -c "$dir/server.properties" "${more[@]}"
  cp -r "$dir/data" "$formatted.$$" && mv -T "$formatted.$$" "$formatted" 2>/dev/null || rm -rf "$formatted.$$"
  exit
fi
cp -r "$formatted" "$dir/data"
directory_id=x$(head -c 16 /dev/urandom | base64 | tr '+/' '-_' | cut -c 2-22)
sed -i -e "s/^cluster\.id=.*/cluster.id=$cluster_id/" -e "s/^directory\.id=.*/directory.id=$directory_id/" \
  -e "s/^node\.id=.*/$(grep '^node\.id=' "$dir/server.properties")/" "$dir/data/meta.properties"

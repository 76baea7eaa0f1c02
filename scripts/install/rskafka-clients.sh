#!/usr/bin/env bash
# rskafka-clients.sh   builds the programs in tests/compatibility/rskafka; prints the folder of binaries
#
# Only a change of their sources starts Cargo again. Cargo itself would also rebuild them for the variables that a test inherits.
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/lib.sh
. scripts/lib.sh

sources=tests/compatibility/rskafka
build=.cache/rskafka
key=$(find $sources/{Cargo.toml,Cargo.lock,src} -type f | LC_ALL=C sort | xargs cat | cksum | tr ' ' -)
binaries=$PWD/$build/bin-$key

compile() {
  need_rust
  # Cargo compares file times, so it could take the programs of another checkout for current.
  rm -rf $build/bin-* $build/debug/build/compatibility-rskafka
  cargo build --locked --quiet --manifest-path $sources/Cargo.toml --target-dir $build >&2 </dev/null
  mkdir "$binaries"
  cp $build/debug/{compatibility-rskafka,follow} "$binaries"
}

once "$binaries" .cache/.lock-rskafka compile
echo "$binaries"

#!/usr/bin/env bash
# rskafka-clients.sh   builds the programs in tests/compatibility/rskafka; prints the folder of binaries
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/lib.sh
. scripts/lib.sh
need_rust

cargo build --locked --quiet --manifest-path tests/compatibility/rskafka/Cargo.toml --target-dir .cache/rskafka >&2 </dev/null
echo "$PWD/.cache/rskafka/debug"

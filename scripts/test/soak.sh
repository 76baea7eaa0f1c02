#!/usr/bin/env bash
# soak.sh   three brokers, two sizegates and clients of five libraries for an hour, while brokers and proxies are killed and
# stopped, limits change, topics and clients come and go (tests/e2e/src/external/operations/soak.rs says what must hold). It ends by itself.
#
# Environment: SIZEGATE_SOAK_SECONDS (3600); SIZEGATE_SOAK_SEED, as a run before printed it; SIZEGATE_BIN=… tries that program
# instead of a debug build.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/lib.sh
need_rust
need_java
for jars in "$latest_kafka broker" "$latest_kafka client"; do scripts/install/kafka-libs.sh $jars >/dev/null; done
scripts/install/java-classes.sh soak >/dev/null
scripts/install/python-env.sh >/dev/null
scripts/install/go-clients.sh tests/compatibility/go >/dev/null
[ -n "${SIZEGATE_BIN:-}" ] || cargo test "${whole_workspace[@]}" --no-run
exec cargo test "${whole_workspace[@]}" --test e2e -- --ignored --nocapture soak::

#!/usr/bin/env bash
# instrument.sh RUSTC ARGUMENT...   a RUSTC_WRAPPER that adds libFuzzer's coverage counters to sizegate's own crates.
#
# Dependencies are left out, so they run at full speed and the fuzzer spends its time on sizegate's branches. Cargo does not
# notice a change to these flags, so delete fuzz/target after one.
set -euo pipefail
[[ ${CARGO_PKG_NAME:-} == sizegate-* ]] || exec "$@"
exec "$@" -Cpasses=sancov-module \
  -Cllvm-args=-sanitizer-coverage-{level=4,inline-8bit-counters,pc-table,trace-compares}

#!/usr/bin/env bash
# test-fast.sh [FILTER...]   runs every test that needs only Rust, which is every test outside a module named `external`.
#
#   scripts/test-fast.sh faults::     only the tests whose names contain "faults::"
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/lib.sh
. scripts/lib.sh
# shellcheck source=scripts/test-lib.sh
. scripts/test-lib.sh
need_rust

settings=(--config scripts/test-fast.toml)
binaries=$(build_tests "${settings[@]}")
[ -n "$binaries" ] || { echo "cargo reported no test binaries" >&2 && exit 1; }

# A test that needs another toolchain must fail here, even on a machine that has it. The support crate checks
# SIZEGATE_TEST_RUST_ONLY, and these stubs catch the tests that start a tool by name.
stubs=$(mktemp -d)
trap 'rm -rf "$stubs"' EXIT
for tool in cc gcc go java javac kcat mvn node npm openssl prometheus promtool python python3 rsyslogd; do
  printf '#!/bin/sh\necho "%s" | tee -a "%s" >&2\nexit 127\n' \
    "a test needs $tool, so it belongs in a module named external" "$stubs/used" >"$stubs/$tool"
  chmod +x "$stubs/$tool"
done

export SIZEGATE_TEST_RUST_ONLY=1
export RUST_TEST_THREADS=${RUST_TEST_THREADS:-$((cores * 8))}
runs=()
while IFS=$'\t' read -r package binary; do
  PATH=$stubs:$PATH run_tests "$package" "$binary" --quiet --skip external:: "$@" &
  runs+=($!)
done <<<"$binaries"

status=0
reported "doc tests" cargo test --locked --quiet --workspace --doc "${settings[@]}" -- "$@" || status=1
for run in "${runs[@]}"; do wait "$run" || status=1; done
if [ -e "$stubs/used" ]; then sort -u "$stubs/used" >&2 && status=1; fi
if [ $status -eq 0 ]; then echo "All Rust-only tests passed in $SECONDS s."; else echo "Some tests failed; see above." >&2; fi
exit $status

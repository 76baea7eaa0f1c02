#!/usr/bin/env bash
# test-fast.sh [FILTER...]   runs every test that needs only Rust, which is every test outside a module named `external`.
#
#   scripts/test-fast.sh faults::     only the tests whose names contain "faults::"
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/lib.sh
. scripts/lib.sh
# shellcheck source=scripts/test/test-lib.sh
. scripts/test/test-lib.sh
need_rust

settings=(--config scripts/test-fast.toml)
binaries=$(build_tests "${settings[@]}")
[ -n "$binaries" ] || { echo "cargo reported no test binaries" >&2 && exit 1; }

# A test that needs another toolchain must fail here, even on a machine that has it. The support crate checks
# RUST_ONLY_TESTS, and these stubs catch the tests that start a tool by name.
stubs=$(mktemp -d)
trap 'rm -rf "$stubs"' EXIT
for tool in cc gcc go java javac kcat mvn node npm openssl prometheus promtool python python3 rsyslogd; do
  printf '#!/bin/sh\necho "%s" | tee -a "%s" >&2\nexit 127\n' \
    "a test needs $tool, so it belongs in a module named external" "$stubs/used" >"$stubs/$tool"
  chmod +x "$stubs/$tool"
done

export RUST_ONLY_TESTS=1

# run_all THREADS [FILTER...]   runs the test binaries that standard input lists, one after another.
run_all() {
  local package binary status=0
  while IFS=$'\t' read -r package binary; do
    PATH=$stubs:$PATH RUST_TEST_THREADS=${RUST_TEST_THREADS:-$1} \
      run_tests "$package" "$binary" --quiet --skip external:: "${@:2}" || status=1
  done
  return $status
}

# The tests of crates without I/O only compute, so they share one thread per core. With more threads they would starve
# the other tests, which mostly wait for timeouts and therefore all run at once.
pure='/crates/(config|policy|protocol|telemetry|ticket)'$'\t'
grep -E "$pure" <<<"$binaries" | run_all "$cores" "$@" &
runs=($!)
while read -r line; do
  run_all $((cores * 8)) "$@" <<<"$line" &
  runs+=($!)
done < <(grep -vE "$pure" <<<"$binaries")

status=0
reported "doc tests" cargo test --locked --quiet --workspace --doc "${settings[@]}" -- "$@" || status=1
for run in "${runs[@]}"; do wait "$run" || status=1; done
if [ -e "$stubs/used" ]; then sort -u "$stubs/used" >&2 && status=1; fi
if [ $status -eq 0 ]; then echo "All Rust-only tests passed in $SECONDS s."; else echo "Some tests failed; see above." >&2; fi
exit $status

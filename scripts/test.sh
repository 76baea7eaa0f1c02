#!/usr/bin/env bash
# test.sh [CARGO TEST ARGUMENTS]   fetches what the tests need, builds sizegate and runs the tests of the whole workspace.
#
#   scripts/test.sh                         all tests
#   scripts/test.sh families::              one module, in whichever packages it has tests
#   scripts/test.sh --test e2e families::   one module of the end-to-end tests
#   scripts/test.sh -p sizegate-policy      one crate
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/lib.sh
. scripts/lib.sh
# shellcheck source=scripts/test/test-lib.sh
. scripts/test/test-lib.sh
need_rust
# The tests never change the system. A missing toolchain is reported instead of installed.
export NO_SYSTEM_PACKAGES=1

if [ -e .cache/node ] && [ -e target/debug/sizegate ]; then
  echo "On two cores this takes about 14 minutes; .cache and target are filled and may grow a little." >&2
else
  echo "The first time, on two cores, this takes about 35 minutes and 8 GB of disk: 3 GB of downloads and clients in" >&2
  echo ".cache, 5 GB of build in target. After that about 14 minutes." >&2
fi

scripts/install/setup-tests.sh &
setup=$!
trap 'kill $setup 2>/dev/null || true' EXIT
# shellcheck disable=SC2119 # The arguments select what runs; everything is built.
binaries=$(build_tests)
wait $setup
trap - EXIT

# Tests wait for brokers and clients more than they compute, so about four threads per core keep the machine busy.
if [ $# -gt 0 ]; then
  export RUST_TEST_THREADS=${RUST_TEST_THREADS:-$((cores * 4))}
  case " $* " in
    *" -p"* | *" --package"* | *" --workspace "*) ;;
    *) set -- --workspace "$@" ;;
  esac
  exec cargo test --locked --no-fail-fast "$@" </dev/null
fi

# The end-to-end tests take longest. All other test binaries run at the same time, one after another.
e2e=$(grep -F "/tests/e2e"$'\t' <<<"$binaries")
(
  status=0
  while IFS=$'\t' read -r package binary; do
    run_tests "$package" "$binary" --test-threads "${RUST_TEST_THREADS:-$((cores * 2))}" || status=1
  done < <(grep -vxF "$e2e" <<<"$binaries")
  reported "doc tests" cargo test --locked --workspace --no-fail-fast --doc || status=1
  exit $status
) &
others=$!

status=0
# The memory stress tests saturate the CPU and require responses within a client's timeout, so each runs alone.
exclusive=memory::stress::
(cd tests/e2e && "${e2e#*$'\t'}" --test-threads "${RUST_TEST_THREADS:-$((cores * 3))}" --skip $exclusive </dev/null) || status=1
wait $others || status=1
run_tests tests/e2e "${e2e#*$'\t'}" --test-threads 1 --nocapture $exclusive || status=1
if [ $status -eq 0 ]; then echo "All tests passed."; else echo "Some tests failed; search the output for FAILED." >&2; fi
exit $status

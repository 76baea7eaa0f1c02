#!/usr/bin/env bash
# test.sh [CARGO TEST ARGUMENTS]   builds sizegate and runs tests of the whole workspace. Each test fetches what it needs.
#
#   scripts/test.sh                         all tests, like `make test-all`
#   scripts/test.sh families::              one module, in whichever packages it has tests
#   scripts/test.sh --test e2e families::   one module of the end-to-end tests
#   scripts/test.sh -p sizegate-policy      one crate, without its external tests
set -euo pipefail
cd "$(dirname "$0")/.."
[ $# -gt 0 ] || exec scripts/test/suite.sh all
# shellcheck source=scripts/lib.sh
. scripts/lib.sh
# shellcheck source=scripts/test/test-lib.sh
. scripts/test/test-lib.sh
need_rust
need_open_files
# shellcheck disable=SC2119 # The arguments select tests, not the build.
build_dev_binary

export RUST_TEST_THREADS=${RUST_TEST_THREADS:-$external_threads}
case " $* " in
  *" -p"* | *" --package"* | *" --workspace "*) set -- --locked "$@" ;;
  *) set -- "${whole_workspace[@]}" "$@" ;;
esac
exec cargo test --no-fail-fast "$@" </dev/null

#!/usr/bin/env bash
# benchmarks.sh   runs every benchmark in its shortest form, and fails if one does not finish. It judges no figure, and uses the
# build of the tests. `make stress` calls it.
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/lib.sh
. scripts/lib.sh
need_rust
build_dev_binary --quiet
export BENCH_PROFILE=dev SIZEGATE_BIN=target/debug/sizegate
failed=()

# bench COMMAND...
bench() {
  local started=$SECONDS
  printf '\n-- %s\n' "$*"
  "$@" </dev/null || failed+=("$*")
  echo "-- $((SECONDS - started)) s"
}

bench scripts/bench.sh run --rounds 1 --measure-ms 20 --idle-connections 100
bench scripts/bench.sh run --rounds 1 --measure-ms 20 --tls --group fetch
bench scripts/bench.sh decode --rounds 1 --measure-ms 20
bench scripts/bench.sh inside --rounds 1 --measure-ms 20
bench scripts/bench.sh consume --rounds 1 --batches 200
bench scripts/bench.sh claims --rounds 1 --mib 16 --watch-ms 100
bench scripts/bench.sh metadata --rounds 1
bench scripts/bench.sh contention
bench scripts/bench.sh bombs
bench scripts/bench.sh count --runs 1 --size "1 KiB"
bench scripts/bench.sh clients --rounds 1 --only "500 kB" lz4 plaintext
bench scripts/bench.sh distance --rounds 1 --round-trips 20
bench scripts/bench.sh backlog --rounds 1
bench scripts/bench.sh commands --sizes 1
bench scripts/bench-scan.sh gb=0.02 rounds=1
# Under `cargo test`, Criterion runs each case once.
bench cargo test "${whole_workspace[@]}" --bench inspect --bench rules --bench telemetry

if ((${#failed[@]} > 0)); then
  printf 'This benchmark failed: %s\n' "${failed[@]}" >&2
  exit 1
fi

#!/usr/bin/env bash
# fuzz.sh [SECONDS [TARGET...]]   runs each fuzz target for SECONDS (default 180), one at a time, and exits with 1 if any fails.
#
# Prints each target's executions and the control-flow edges that it covered in sizegate's crates and in the target itself.
# Needs stable Rust and a C++ compiler. Debug assertions and overflow checks are on. No sanitizer is used, so a memory error in
# a codec library is noticed only if it crashes or changes a result.
#
# A failing input is saved in fuzz/artifacts/TARGET, and `fuzz/target/release/TARGET FILE` repeats it. Logs are in
# fuzz/target/logs. A run continues from the inputs that earlier runs left in fuzz/corpus.
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/lib.sh
. scripts/lib.sh
need_rust
cd fuzz

seconds=${1:-180}
[[ $seconds =~ ^[1-9][0-9]*$ ]] || { echo "usage: fuzz.sh [SECONDS [TARGET...]]" >&2 && exit 2; }
targets=("${@:2}")
[ ${#targets[@]} -gt 0 ] || mapfile -t targets < <(sed -n '/^\[\[bin/,$s/^name = "\(.*\)"/\1/p' Cargo.toml)

RUSTC_WRAPPER=$PWD/instrument.sh cargo build --locked --release --target-dir target "${targets[@]/#/--bin=}"
./seeds.sh

status=0
row() { printf '%-17s %12s %7s  %s\n' "$@"; }
row target executions edges result
for target in "${targets[@]}"; do
  mkdir -p target/logs "artifacts/$target"
  log=target/logs/$target.log
  result=ok
  "target/release/$target" "corpus/$target" -artifact_prefix="artifacts/$target/" -max_total_time="$seconds" \
    -timeout=20 -rss_limit_mb=2048 -max_len=65536 -print_final_stats=1 >"$log" 2>&1 </dev/null ||
    { status=1 && result="FAILED, see fuzz/$log"; }
  executions=$(sed -n 's/^stat::number_of_executed_units: *//p' "$log")
  edges=$(sed -n 's/^#.* cov: \([0-9]*\).*/\1/p' "$log" | tail -1)
  row "$target" "${executions:-?}" "${edges:-?}" "$result"
done
exit $status

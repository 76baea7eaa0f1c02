#!/usr/bin/env bash
# stress.sh   runs the long randomised tests, and each benchmark briefly. Every step runs even if an earlier one fails, and a summary follows.
#
# Environment: SIZEGATE_SIMULATION_RUNS (2000), SIZEGATE_STRESS_SECONDS (120) and SIZEGATE_MODEL_ROUNDS (12) set the lengths.
# PROPTEST_RNG_SEED, SIZEGATE_SIMULATION_SEED, SIZEGATE_STRESS_SEED and SIZEGATE_MODEL_SEED repeat a run; they default to the
# current time.
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/lib.sh
. scripts/lib.sh
need_rust
scripts/install/setup-tests.sh
cargo test "${whole_workspace[@]}" --no-run

now=$(date +%s)
export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-$now}
export SIZEGATE_SIMULATION_SEED=${SIZEGATE_SIMULATION_SEED:-$now} SIZEGATE_SIMULATION_RUNS=${SIZEGATE_SIMULATION_RUNS:-2000}
export SIZEGATE_STRESS_SEED=${SIZEGATE_STRESS_SEED:-$now} SIZEGATE_STRESS_SECONDS=${SIZEGATE_STRESS_SECONDS:-120}
export SIZEGATE_MODEL_SEED=${SIZEGATE_MODEL_SEED:-$now} SIZEGATE_MODEL_ROUNDS=${SIZEGATE_MODEL_ROUNDS:-12}
summary=() status=0

# run_step NAME COMMAND...
run_step() {
  local started=$SECONDS verdict=ok
  printf '\n== %s\n' "$1"
  "${@:2}" </dev/null || verdict=FAILED status=1
  summary+=("$(printf '%-7s %5d s  %s' $verdict $((SECONDS - started)) "$1")")
}

# step NAME CARGO_TEST_ARGUMENTS...
step() {
  run_step "$1" cargo test "${whole_workspace[@]}" --no-fail-fast "${@:2}"
}

# Property tests have no common name, so this step runs every test that starts no broker or client, except those of the
# next two steps. Some of them expect no warning, so they must not get the later steps' variables, which sizegate reports as unknown.
later_variables=("${!SIZEGATE_SIMULATION_@}" "${!SIZEGATE_STRESS_@}" "${!SIZEGATE_MODEL_@}")
export -n "${later_variables[@]}"
step "property tests, seed $PROPTEST_RNG_SEED" --tests -- --skip external:: --skip simulation:: --skip produce::commit::tests::
export "${later_variables[@]}"
step "simulation, seed $SIZEGATE_SIMULATION_SEED" --lib -- --nocapture simulation::generated::
REFUSAL_SEEDS=10000 step "refusals and their advice, seed $PROPTEST_RNG_SEED" --lib -- --nocapture produce::commit::tests::
TOPOLOGY_SEEDS=40000 step "the rule for a changing cluster, seed $PROPTEST_RNG_SEED" --lib -- topology::tests::
step "rules under concurrent changes" --test e2e -- --nocapture invariants::stress::
for workers in 0 64; do
  SIZEGATE_STRESS_WORKERS=$workers step "memory limits, ${workers/#0/default} workers, seed $SIZEGATE_STRESS_SEED" \
    --test e2e -- --nocapture --test-threads 1 memory::stress::
done
step "commands under quotas and on narrow lines" --test e2e -- --nocapture --ignored --test-threads 6 commands::full_size::
step "claim check life cycle, seed $SIZEGATE_MODEL_SEED" --test e2e -- --nocapture claim::delivery::lifecycle::
export -n "${later_variables[@]}"
run_step "scenarios repeated with other versions and sizes" scripts/test/suite.sh repeated
run_step "benchmarks in their shortest form" scripts/test/benchmarks.sh

printf '\n== Summary\n'
printf '%s\n' "${summary[@]}"
exit $status

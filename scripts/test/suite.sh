#!/usr/bin/env bash
# suite.sh SUITE [FILTER...]   fetches what a suite needs, builds sizegate and runs the suite's tests.
#
#   fast       every test outside a module named `external`; starts no broker or client
#   core       those, and the tests in tests/core-tests.txt; also needs Java and Maven
#   extended   every test that is in neither the core nor the repeated suite
#   repeated   the tests in tests/repeated-tests.txt
#   all        core, extended and repeated
#
# The output of each test binary and the time of each test are saved in target/test-results/SUITE.
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/lib.sh
. scripts/lib.sh
need_linux
# shellcheck source=scripts/test/test-lib.sh
. scripts/test/test-lib.sh

suite=${1:-}
case $suite in
  fast | core | extended | repeated | all) shift ;;
  *) sed -n '2,8s/^# \?//p' "$0" >&2 && exit 64 ;;
esac
core_list=tests/core-tests.txt
repeated_list=tests/repeated-tests.txt
exclusive_list=tests/exclusive-tests.txt
learned_list=tests/learned-limit-tests.txt
results=${CARGO_TARGET_DIR:-target}/test-results/$suite

# The tests never change the system. A missing toolchain is reported instead of installed.
export NO_SYSTEM_PACKAGES=1
need_open_files
need_rust
need_test_toolchains "$suite"

# All suites share one build of the test binaries.
if [ "$suite" = fast ]; then
  binaries=$(build_tests "${fast_build[@]}")
else
  start_download scripts/install/setup-tests.sh "$suite"
  trap 'kill $download 2>/dev/null || true' EXIT
  binaries=$(build_tests "${fast_build[@]}")
  # The long suites replace the sizegate binary with an optimised one, which pays off only there.
  # shellcheck disable=SC2119 # The arguments select tests, not the build.
  [ "$suite" = core ] || build_dev_binary
  finish_download
  trap - EXIT
fi
[ -n "$binaries" ] || { echo "cargo reported no test binaries" >&2 && exit 1; }
build_seconds=$SECONDS

all_tests=$(list_tests <<<"$binaries")
if grep -q external_tests_are_omitted <<<"$all_tests"; then
  echo "A package was built without its external tests. It needs the feature external-tests." >&2 && exit 1
fi
for list in $core_list $repeated_list $exclusive_list $learned_list; do check_names "$list" <<<"$all_tests"; done
tests=$(list_tests "$@" <<<"$binaries" | select_tests "$suite" $core_list $repeated_list)
[ -n "$tests" ] || { echo "No test of the $suite suite matches: $*" >&2 && exit 1; }
rm -rf "$results"
mkdir -p "$results"
results=$(cd "$results" && pwd)

# forbid REASON TOOL...   makes these tools fail in this shell, even on a machine that has them. The support crate checks
# the tools that it starts, and these stubs catch the tests that start one by name.
forbid() {
  local stubs tool
  stubs=$(mktemp -d "$results/stubs.XXXX")
  for tool in "${@:2}"; do
    printf '#!/bin/sh\necho "%s" | tee -a "%s" >&2\nexit 127\n' "a test needs $tool, so $1" "$results/misplaced" >"$stubs/$tool"
    chmod +x "$stubs/$tool"
  done
  PATH=$stubs:$PATH
}
other_tools=(cc gcc go jq kcat node npm openssl prometheus promtool python python3 rclone rsyslogd syslog-ng)
e2e='/tests/e2e'$'\t'

# wait_for_all PID...   waits for these processes, and fails if any of them fails.
wait_for_all() {
  local pid status=0
  for pid in "$@"; do wait "$pid" || status=1; done
  return $status
}

# run_exclusive LIST   runs the list's exclusive tests one at a time.
run_exclusive() { listed yes $exclusive_list <<<"$1" | run_tests "$results/exclusive" 1 --show-output; }

# run_doc_tests [FILTER...]
run_doc_tests() {
  cargo test "${whole_workspace[@]}" --no-fail-fast --doc "${fast_build[@]}" -- "$@" >"$results/doc.log" 2>&1 </dev/null && return 0
  echo "$results/doc.log" >>"$results/failed"
  return 1
}

# run_rust_only LIST [FILTER...]
run_rust_only() (
  run_doc_tests "${@:2}" &
  local runs=($!) concurrent group status=0
  export RUST_ONLY_TESTS=1
  forbid "it belongs in a module named external" java javac mvn "${other_tools[@]}"
  # The tests of crates without I/O only compute, so they share one thread per core. The others often wait for timeouts,
  # and run in four groups. With many more threads, tests starve each other and time out.
  local pure='/crates/(advice|config|policy|protocol|telemetry|ticket)'$'\t' proxy='/crates/proxy'$'\t'
  local threads=${RUST_TEST_THREADS:-$((cores * 2))}
  concurrent=$(listed no $exclusive_list <<<"$1")
  matching "$pure" <<<"$concurrent" | run_tests "$results/rust" "${RUST_TEST_THREADS:-$cores}" &
  runs+=($!)
  for group in "$proxy.*/it-" "$proxy.*/sizegate_proxy-" "$e2e"; do
    matching "$group" <<<"$concurrent" | run_tests "$results/rust" "$threads" &
    runs+=($!)
  done
  matching -v "$pure|$proxy|$e2e" <<<"$concurrent" | run_tests "$results/rust" "$threads" &
  wait_for_all "${runs[@]}" $! || status=1
  run_exclusive "$1" && return $status
)

# run_external LIST
run_external() (
  if [ "$suite" = core ]; then
    export CORE_TESTS=1
    forbid "it must not be listed in $core_list" "${other_tools[@]}"
  fi
  # A binary starts its tests in the order of their names, so the long journeys would still run after all others had ended. They
  # have brokers of their own, and follow the tests of the other packages instead.
  local concurrent first journeys='::rehearsals::journeys::' threads=${RUST_TEST_THREADS:-$((external_threads / 4 + 1))}
  # Each step of a browser waits for several processes in turn. Among the other tests' JVMs, it takes minutes or times out.
  local page=$'\t''external::page::' status=0
  concurrent=$(listed no $exclusive_list <<<"$1" | matching -v "$page" | listed no $learned_list)
  matching "$e2e" <<<"$concurrent" | matching -v $journeys | run_tests "$results/external" "${RUST_TEST_THREADS:-$external_threads}" &
  first=$!
  {
    matching -v "$e2e" <<<"$concurrent" | run_tests "$results/external" "$threads" && others=0 || others=1
    matching $journeys <<<"$concurrent" | run_tests "$results/journeys" "$threads" && [ "$others" -eq 0 ]
  } &
  wait_for_all $first $! || status=1
  # A broker that competes with a dozen others can take longer than the five seconds that sizegate waits for a topic's limit.
  listed yes $learned_list <<<"$1" | run_tests "$results/learned" "${RUST_TEST_THREADS:-$((cores * 2))}" || status=1
  listed no $exclusive_list <<<"$1" | matching "$page" | run_tests "$results/page" "$threads" || status=1
  run_exclusive "$1" && return $status
)

status=0
if [[ $suite =~ ^(fast|core|all)$ ]]; then
  echo "Running the tests without brokers and clients"
  run_rust_only "$(select_tests fast $core_list $repeated_list <<<"$tests")" "$@" || status=1
fi
if [ "$suite" != fast ]; then
  echo "Running the tests with real brokers and clients"
  run_external "$(matching $'(\t|::)external::' <<<"$tests")" || status=1
fi
rm -rf "$results"/stubs.*

if [ -e "$results/failed" ]; then
  while read -r log; do
    printf '\n== FAILED: %s\n' "$log"
    matching -v '^test .* \.\.\. ok' "$log"
  done <"$results/failed"
fi
if [ -e "$results/misplaced" ]; then sort -u "$results/misplaced" && status=1; fi

test_times "$results"/*.log >"$results/times.tsv"
printf '\nSlowest tests (all times are in %s):\n' "${results#"$PWD"/}/times.tsv"
awk -F '\t' 'NR <= 5 { printf "%7.1f s  %s\n", $1, $4 }' "$results/times.tsv"
# A CI service may show only the end of the output, and the backtraces and logs above are long.
if [ -e "$results/failed" ]; then
  printf '\nFailed assertions:\n'
  while read -r log; do
    matching -a -A 3 "^thread .* panicked at " "$log" | cut -c 1-400
  done <"$results/failed"
fi
counts=$(awk '/^test result: / { passed += $4; failed += $6 } END { printf "%d passed, %d failed", passed, failed }' "$results"/*.log)
if [ $status -eq 0 ]; then verdict=OK; else verdict=FAILED; fi
printf '\n%s: %s. Building took %d s, and testing %d s.\n' $verdict "$counts" $build_seconds $((SECONDS - build_seconds))

omitted=$(($(wc -l <<<"$all_tests") - $(select_tests "$suite" $core_list $repeated_list <<<"$all_tests" | wc -l)))
case $suite in
  fast) echo "Not run: $omitted tests with real brokers, clients or other tools. Run them with 'make test-all'." ;;
  core) echo "Not run: $omitted tests of further scenarios, Kafka versions, clients, frameworks, object stores and the browser. Run them with 'make test-all'." ;;
  extended) echo "Not run: $omitted tests of 'make test' and of $repeated_list. Run them with 'make test-all'." ;;
esac
exit $status

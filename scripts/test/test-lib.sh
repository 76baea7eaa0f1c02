# shellcheck shell=bash disable=SC2154
# Builds, selects and runs the workspace's test binaries. Source this file from the repository's root, after scripts/lib.sh.
#
# A test list has one line per test: "PACKAGE_DIRECTORY<tab>BINARY<tab>TEST".

# usable_cpus [CGROUP_MOUNT]   prints the number of CPUs that this process may use, by its affinity and its cgroups' quotas.
# shellcheck disable=SC2120 # Only a test names another mount.
usable_cpus() {
  local mount=${1:-/sys/fs/cgroup} cpus path quota period
  cpus=$(env -u OMP_NUM_THREADS -u OMP_THREAD_LIMIT nproc)
  while read -r path; do
    # The quotas of the enclosing cgroups apply too, and a container may see its own cgroup at the root.
    while [ -n "$path" ]; do
      path=${path%/*}
      read -r quota period < <(cat "$mount$path/cpu.max" "$mount/cpu$path"/cpu.cfs_{quota,period}_us 2>/dev/null | paste -s) || continue
      if [[ $quota =~ ^[0-9]+$ ]] && ((quota < cpus * period)); then cpus=$(((quota + period - 1) / period)); fi
    done
  done < <(sed -nE 's/^[0-9]+:(|([^:]*,)?cpu(,[^:]*)?):(.*)/\4\//p' /proc/self/cgroup)
  echo "$cpus"
}

# The number of concurrent tests follows the number of cores. The caps keep the tests and their JVMs within a laptop's 16 GB.
cores=$(usable_cpus)
cores=$((cores < 4 ? cores : 4))
# Tests with brokers and clients mostly wait, so it takes several threads per core to keep the machine busy.
# shellcheck disable=SC2034 # Used by the scripts that source this file.
external_threads=$((cores < 2 ? 4 : 8))

# need_open_files   exits unless the tests can raise their limit on open files far enough.
need_open_files() {
  local needed=4096 hard
  hard=$(ulimit -Hn)
  [ "$hard" != unlimited ] && [ "$hard" -lt $needed ] || return 0
  echo "The tests need $needed open files, but the hard limit is $hard (ulimit -Hn). Raise nofile in /etc/security/limits.conf" >&2
  echo "and log in again, or start the container with --ulimit nofile=$needed." >&2
  exit 2
}

# build_tests [CARGO ARGUMENTS]   builds sizegate and every test, and prints "PACKAGE_DIRECTORY<tab>BINARY" for each test binary.
build_tests() {
  cargo test "${whole_workspace[@]}" --no-run --message-format json-render-diagnostics "$@" </dev/null |
    sed -n 's|.*"manifest_path":"\([^"]*\)/Cargo.toml".*"profile":{[^}]*"test":true}.*"executable":"\([^"]*\)".*|\1'$'\t''\2|p' |
    sort
}

# list_tests [FILTER...]   reads the output of build_tests, and prints a test list.
list_tests() {
  local line
  while read -r line; do
    "${line#*$'\t'}" --list --format terse "$@" </dev/null |
      awk -v prefix="$line" 'sub(/: test$/, "") { print prefix "\t" $0 }' || return
  done
}

# check_names FILE   reads a test list, and fails unless each name in FILE is a test in that list.
check_names() {
  awk -F '\t' -v file="$1" '
    { exists[$3] }
    END {
      while ((getline name < file) > 0) {
        line++
        if (name ~ /^(#|$)/) continue
        names++
        if (!(name in exists)) {
          print file ":" line ": no test is named " name ". Update or remove this line."
          failed = 1
        }
      }
      if (!names) print file " is missing or empty."
      exit failed || !names
    }' >&2
}

# select_tests SUITE CORE_FILE REPEATED_FILE   reads a test list, and prints the tests of the suite. The files name the external
# tests of two suites.
select_tests() {
  awk -F '\t' -v suite="$1" -v core="$2" -v repeated="$3" '
    BEGIN {
      while ((getline name < core) > 0) listed[name] = "core"
      while ((getline name < repeated) > 0) listed[name] = "repeated"
    }
    { own = $3 !~ /(^|::)external::/ ? "fast" : $3 in listed ? listed[$3] : "extended" }
    suite == own || suite == "all" || suite == "core" && own == "fast"'
}

# listed yes|no FILE   reads a test list, and prints the tests that FILE names, or those that it does not name.
listed() { awk -F '\t' -v wanted="$1" 'NR == FNR { names[$0]; next } ($3 in names) == (wanted == "yes")' "$2" -; }

# matching [GREP OPTIONS] PATTERN   filters standard input, and succeeds even if no line matches.
matching() { grep -E "$@" || [ $? -eq 1 ]; }

# run_tests LOG_PREFIX THREADS [ARGUMENTS]   reads a test list and runs its binaries one after another, each in its package's
# directory. Prints the progress of external tests and each binary's result; the logs have the full output.
run_tests() {
  local tests package binary title log names status=0 isolate=$PWD/scripts/test/isolate.sh
  tests=$(cat)
  [ -n "$tests" ] || return 0
  while IFS=$'\t' read -r package binary; do
    mapfile -t names < <(grep -F "$binary"$'\t' <<<"$tests" | cut -f 3)
    title=${package##*/}.$(basename "${binary%-*}")
    log=$1.$title.log
    # RUSTC_BOOTSTRAP makes the test harness of a stable toolchain accept --report-time.
    if ! (cd "$package" && RUSTC_BOOTSTRAP=1 "$isolate" "$binary" -Zunstable-options --report-time --test-threads "$2" "${@:3}" \
      --exact "${names[@]}" 2>&1 </dev/null) | tee -a "$log" |
      sed -nuE -e "/^test result: /{s/ [0-9]+ measured; [0-9]+ filtered out;//; s|\$| (${title//[^[:alnum:]._-]/_})|p}" \
        -e '/^test .*(external::| has been running)/p'; then
      echo "$log" >>"${1%/*}/failed"
      status=1
    fi
  done < <(cut -f 1,2 <<<"$tests" | uniq)
  return $status
}

# test_times LOG...   prints "SECONDS<tab>RESULT<tab>LOG<tab>TEST" for each test that ran, slowest first.
test_times() {
  awk -v OFS='\t' '/^test .* \.\.\. (ok|FAILED) <[0-9.]+s>$/ {
    name = FILENAME
    gsub(/.*\/|\.log$/, "", name)
    print substr($NF, 2, length($NF) - 3), $(NF - 1), name, $2
  }' "$@" | LC_ALL=C sort -rn
}

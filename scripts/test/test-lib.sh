# shellcheck shell=bash
# Builds and runs the workspace's test binaries side by side, for test.sh and test-fast.sh. Cargo runs them one at a time,
# but most tests wait rather than compute. Source this file from the repository's root.

# shellcheck disable=SC2034 # Used by the scripts that source this file.
cores=$(getconf _NPROCESSORS_ONLN)

# build_tests [CARGO ARGUMENTS]   builds sizegate and every test, and prints "PACKAGE_DIRECTORY<tab>BINARY" for each test binary.
build_tests() {
  cargo test --locked --workspace --no-run --message-format json-render-diagnostics "$@" </dev/null |
    sed -n 's|.*"manifest_path":"\([^"]*\)/Cargo.toml".*"profile":{[^}]*"test":true}.*"executable":"\([^"]*\)".*|\1'$'\t''\2|p' |
    sort
}

# reported TITLE COMMAND...   runs the command and prints its output in one piece, so that concurrent runs do not interleave.
reported() {
  local title=$1 start=$SECONDS status=0 output
  shift
  output=$("$@" 2>&1 </dev/null) || status=$?
  printf '\n== %s (%d s)\n%s\n' "$title" $((SECONDS - start)) "$output"
  if [ $status -ne 0 ]; then echo "FAILED: $title (exit code $status)" >&2; fi
  return $status
}

# run_tests PACKAGE_DIRECTORY BINARY [ARGUMENTS]   runs a test binary in its package's directory, as cargo does.
run_tests() {
  local name=${2##*/}
  (cd "$1" && reported "${1##*/}: ${name%-*}" "${@:2}")
}

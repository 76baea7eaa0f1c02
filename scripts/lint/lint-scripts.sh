#!/usr/bin/env bash
# lint-scripts.sh [CHECK]   lints the scripts and test programs, except those in scripts/lint/exempt.txt
#
#   shell        ShellCheck
#   python       Ruff
#   mypy         mypy's strict check of the Python in examples/ and scripts/
#   javascript   ESLint
#   types        TypeScript's strict check of the page's JavaScript, with types from JSDoc comments
#   go           go vet
#   java         javac's warnings for the benchmarks; the tests compile their own Java programs
#
# All checks run by default. A tool is installed only if there is a file for it to check.
set -euo pipefail
shopt -s inherit_errexit
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/lib.sh
. scripts/lib.sh
# shellcheck source=scripts/tools.sh
. scripts/tools.sh

exempt=scripts/lint/exempt.txt
page=src/admin/page

# sources PATTERN   prints the files that match the pattern and are not exempt. It does not need a git repository.
sources() {
  find . \( -name .git -o -name .cache -o -name target -o -name node_modules -o -path ./dist \) -prune -o -type f -print |
    sed 's|^\./||' | grep -E "$1" | grep -vxFf "$exempt" | sort
}

lint_shell() {
  use_conda shellcheck 0.11.0 || need shellcheck shellcheck
  shellcheck --external-sources "$@"
}

lint_python() {
  local python
  python=$(python_venv lint/python scripts/lint/requirements.txt)
  "$python" -m ruff check --target-version py314 --quiet --no-cache "$@"
}

lint_mypy() {
  local python
  python=$(python_venv lint/python scripts/lint/requirements.txt)
  "$python" -m mypy --strict --python-version 3.14 --no-error-summary --cache-dir .cache/lint/mypy "$@"
}

lint_javascript() {
  local modules
  modules=$(npm_modules lint/node scripts/lint)
  NODE_PATH=$modules "$modules/.bin/eslint" --config scripts/lint/eslint.config.cjs --max-warnings 0 "$@"
}

# tsc also checks every file that is imported, so it runs on a copy in which the exempt files opt out.
lint_types() (
  modules=$(npm_modules lint/node scripts/lint)
  copy=$(mktemp -d)
  trap 'rm -rf "$copy"' EXIT
  mkdir -p "$copy/$page"
  cp -R "$page/." "$copy/$page"
  grep "^$page/" "$exempt" | while read -r file; do
    if [ -f "$file" ]; then { echo '// @ts-nocheck' && cat "$file"; } >"$copy/$file"; fi
  done
  cd "$copy"
  "$modules/.bin/tsc" --noEmit --allowJs --checkJs --strict --target es2024 --module preserve --lib es2024,dom "$@"
)

# go vet works on whole packages, so findings in a package's exempt files are dropped.
lint_go() {
  local root=$PWD status=0 directory output
  need_go
  while read -r directory; do
    output=$(cd "$directory" && run_go "$root" vet . 2>&1) && continue
    grep -v -e '^#' -e '^go: downloading' <<<"$output" | sed -E "s|^(\./)?([^/: ]+\.go:)|$directory/\2|" |
      grep -vFf <(sed 's/$/:/' "$exempt") && status=1
  done < <(dirname "$@" | sort -u)
  return $status
}

lint_java() {
  need_java
  mkdir -p .cache/lint/java
  javac -Xlint:all,-path,-classfile -Werror -d .cache/lint/java -cp "$(scripts/install/kafka-libs.sh "$latest_kafka" client)/*" "$@"
}

case $#:${1:-} in
  1:shell) pattern='\.(sh|bash|preinst|postinst|prerm|postrm)$|^\.ci/[^.]+$' lint=lint_shell ;;
  1:python) pattern='\.py$' lint=lint_python ;;
  1:mypy) pattern='^(examples|scripts)/.*\.py$' lint=lint_mypy ;;
  1:javascript) pattern='\.[cm]?js$' lint=lint_javascript ;;
  1:types) pattern="^$page/.*\.m?js$" lint=lint_types ;;
  1:go) pattern='\.go$' lint=lint_go ;;
  1:java) pattern='^benches/.*\.java$' lint=lint_java ;;
  0:)
    status=0
    for check in shell python mypy javascript types go java; do scripts/lint/lint-scripts.sh "$check" || status=1; done
    exit $status
    ;;
  *) echo "usage: lint-scripts.sh [shell|python|mypy|javascript|types|go|java]" >&2 && exit 64 ;;
esac

mapfile -t files < <(sources "$pattern")
echo "lint $1: ${#files[@]} file(s)"
if [ ${#files[@]} -gt 0 ]; then "$lint" "${files[@]}"; fi

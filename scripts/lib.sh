# Sourced by the other scripts, never run. Bash.

# The Kafka release of `make test` and the demo. It must equal LATEST_KAFKA in tests/support/src/lib.rs.
latest_kafka=4.4.0

# Java can open a path that is not ASCII only in a UTF-8 locale.
[ "$(locale charmap 2>/dev/null)" = UTF-8 ] || export LC_ALL=C.UTF-8

# install_packages PACKAGE...   from the system's packages, when that is possible without asking (root and apt-get).
# NO_SYSTEM_PACKAGES forbids it.
install_packages() {
  [ -z "${NO_SYSTEM_PACKAGES:-}" ] && [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null 2>&1 || return 1
  echo "installing $* from the system's packages" >&2
  {
    DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends "$@" ||
      { apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends "$@"; }
  } >&2 </dev/null
}

# need TOOL PACKAGE...   installs a missing tool. If that is not possible, it prints what to install and exits.
need() {
  local tool=$1
  shift
  command -v "$tool" >/dev/null 2>&1 && return 0
  install_packages "$@" && command -v "$tool" >/dev/null 2>&1 && return 0
  echo "sizegate's scripts need '$tool'. Install it and run again, for example:" >&2
  echo "  Debian, Ubuntu:  sudo apt-get install $*" >&2
  case $tool in
    cc) echo "  any system:      a C compiler on the PATH" >&2 ;;
    script) echo "  Fedora:          sudo dnf install util-linux-script" >&2 ;;
  esac
  exit 2
}

# need_linux   exits unless the system has what the demo and the tests take from Linux.
need_linux() {
  [ "$(uname -s)" = Linux ] && command -v flock >/dev/null 2>&1 && command -v setsid >/dev/null 2>&1 && return 0
  echo "This command needs Linux, with flock and setsid from util-linux. On other systems, run the demo in containers:" >&2
  echo "  openssl rand -base64 32 > deploy/compose/admin-token" >&2
  echo "  docker compose -f deploy/compose/compose.yaml up --build" >&2
  exit 2
}

# real_cache   prints the path of .cache without symbolic links. Checkouts may share that folder, and a JVM ignores an archive
# of classes if the jars are no longer at the paths that the archive records.
real_cache() { mkdir -p .cache && realpath .cache; }

# start_download COMMAND...   runs the command in the background, and keeps its messages for finish_download.
start_download() {
  mkdir -p .cache
  download_log=.cache/download-$$.log
  "$@" >/dev/null 2>"$download_log" </dev/null &
  download=$!
}

# finish_download   waits for that command. If it has failed, the script ends with its messages, after those of the build.
finish_download() {
  local status=0
  wait "$download" || status=$?
  if [ $status -ne 0 ]; then
    echo "Downloading or preparing the tools failed:" >&2
    tail -30 "$download_log" >&2
  fi
  rm -f "$download_log"
  [ $status -eq 0 ] || exit 2
}

# need_release NAME WANTED HAVE SOURCE   exits unless version HAVE is at least WANTED. The toolchains do not come from the
# system's packages, which are older and would only fail later.
need_release() {
  [ "$(printf '%s\n' "$2" "${3:-0}" | sort -V | head -1)" = "$2" ] && return 0
  echo "sizegate needs $1 $2 or newer${3:+, and $3 is on the PATH}. Install it from $4 and run again." >&2
  exit 2
}

# release_of COMMAND...   prints the first version number in the command's output, or nothing if the command fails.
release_of() { "$@" 2>/dev/null </dev/null | sed -n '1s/^[^0-9]*\([0-9][0-9.]*\).*/\1/p' || true; }

need_rust() { need_release Rust "$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml)" "$(release_of cargo --version)" https://rustup.rs; }
need_java() { need_release JDK 25 "$(release_of javac --version)" https://adoptium.net; }
need_maven() { need_release Maven 3.10 "$(release_of mvn --batch-mode --version)" https://maven.apache.org; }
need_python() { need_release Python 3.14 "$(release_of python3 --version)" https://www.python.org; }
need_node() { need_release Node.js 26 "$(release_of node --version)" https://nodejs.org; }
need_go() { need_release Go 1.27 "$(release_of go version)" https://go.dev; }

# need_test_toolchains SUITE   checks the tools that a suite of scripts/test/suite.sh needs in addition to Rust.
need_test_toolchains() {
  need cc build-essential
  need script bsdutils
  need setpriv util-linux
  [ "$1" != fast ] || return 0
  need_java
  need_maven
  [ "$1" != core ] || return 0
  need_python
  need_node
  need_go
  need openssl openssl
}

# The Cargo arguments with which every script builds the tests, so that they share one build that has all of them.
whole_workspace=(--locked --workspace --features external-tests)
# The Cargo arguments of the unoptimised build. A caller that needs the optimised build as well sets OPTIMISE_DEPENDENCIES, so
# that both builds share their dependencies.
fast_build=(--config scripts/test-fast.toml)
[ -n "${OPTIMISE_DEPENDENCIES:-}" ] || fast_build+=(--config scripts/test-fast-dependencies.toml)
# Each script builds sizegate before its tests start.
export BINARY_IS_BUILT=1

# build_dev_binary [CARGO ARGUMENTS]   builds target/debug/sizegate exactly as the tests do, so that they share the build.
# There are no Rust examples, but --examples makes Cargo enable the features that the dev-dependencies add.
build_dev_binary() {
  cargo build "${whole_workspace[@]}" --bin sizegate --examples "$@" </dev/null
}

# free_ports N   prints the first of N consecutive free ports on 127.0.0.1. The ports are below the kernel's ephemeral range,
# so that no outgoing connection can take one before it is used, and above the range of the tests.
free_ports() {
  local count=$1 first port free
  while true; do
    first=$((31000 + (RANDOM * 32768 + RANDOM) % 1700))
    free=yes
    for ((port = first; port < first + count; port++)); do
      if (exec 3<>"/dev/tcp/127.0.0.1/$port") 2>/dev/null; then free=no && break; fi
    done
    [ $free = yes ] && echo "$first" && return 0
  done
}

# wait_for_line FILE TEXT PID   until TEXT stands in FILE; fails when process PID ends first, or after 300 s.
wait_for_line() {
  local file=$1 text=$2 pid=$3 end=$((SECONDS + 300))
  until grep -q -F -- "$text" "$file" 2>/dev/null; do
    if ! kill -0 "$pid" 2>/dev/null || [ $SECONDS -ge $end ]; then
      echo "timed out waiting for '$text'; the end of $file:" >&2
      tail -30 "$file" >&2 || true
      return 1
    fi
    sleep 0.05
  done
}

# end_process PID   SIGTERM, ten seconds, SIGKILL.
end_process() {
  local pid=$1 i
  kill "$pid" 2>/dev/null || return 0
  for ((i = 0; i < 200; i++)); do
    kill -0 "$pid" 2>/dev/null || return 0
    sleep 0.05
  done
  kill -9 "$pid" 2>/dev/null || true
}

# npm_modules NAME FOLDER   installs what FOLDER's lock file pins into .cache/NAME, once; prints the folder of modules
# (for NODE_PATH). Run at the repository's root.
npm_modules() {
  local lock=$2/package-lock.json env=$PWD/.cache/$1 cache=$PWD/.cache/npm
  if ! cmp -s "$lock" "$env/.complete"; then
    mkdir -p .cache
    exec 9>".cache/.lock-${1//\//-}"
    flock 9
    if ! cmp -s "$lock" "$env/.complete"; then
      need_node
      rm -rf "$env"
      mkdir -p "$env"
      cp "$2/package.json" "$lock" "$env"
      # In the folder, not by --prefix: npm 11 then looks for itself in the lock file.
      (cd "$env" && npm ci --cache "$cache" --ignore-scripts --no-audit --no-fund --loglevel error) >&2 </dev/null
      cp "$lock" "$env/.complete"
    fi
  fi
  echo "$env/node_modules"
}

# python_venv NAME REQUIREMENTS   a virtual environment in .cache/NAME with what the file pins, once; prints its
# interpreter. Run at the repository's root.
python_venv() {
  local wanted=$2 env=$PWD/.cache/$1
  if ! cmp -s "$wanted" "$env/.complete"; then
    mkdir -p "$(dirname "$env")"
    exec 9>".cache/.lock-${1//\//-}"
    flock 9
    if ! cmp -s "$wanted" "$env/.complete"; then
      need_python
      rm -rf "$env"
      python3 -m venv "$env" >&2
      PIP_DISABLE_PIP_VERSION_CHECK=1 "$env/bin/pip" install --quiet --no-input --only-binary :all: \
        --cache-dir .cache/pip -r "$wanted" >&2 </dev/null
      cp "$wanted" "$env/.complete"
    fi
  fi
  echo "$env/bin/python"
}

# once FOLDER LOCK COMMAND…   runs COMMAND, which fills FOLDER, unless it was filled to its end before. Who asks meanwhile waits.
once() {
  local folder=$1 lock=$2
  shift 2
  [ -f "$folder/.complete" ] && return 0
  mkdir -p "$(dirname "$lock")"
  exec 9>"$lock"
  flock 9
  if [ ! -f "$folder/.complete" ]; then
    "$@"
    touch "$folder/.complete"
  fi
  exec 9>&-
}

# go_programs FOLDER   builds the Go programs in it (pinned by go.sum), once for what they say; prints the folder of binaries.
# Run at the repository's root.
go_programs() {
  local root=$PWD name key binaries
  name=bin-$(basename "$(dirname "$1")")
  key=$(find "$1" -name '*.go' -o -name go.mod -o -name go.sum | LC_ALL=C sort | xargs cat | cksum | tr ' ' '-')
  binaries=$root/.cache/go/$name-$key
  once "$binaries" ".cache/go/.lock-$name" build_go "$1" "$root" "$name" "$binaries"
  echo "$binaries"
}

# run_go ROOT COMMAND [ARGUMENTS]   runs a Go command with the caches below ROOT. All commands use the same compiler flags, so
# that they share compiled packages.
run_go() {
  GOMODCACHE=$1/.cache/go/modules GOCACHE=$1/.cache/go/build GOFLAGS='-modcacherw -mod=readonly' CGO_ENABLED=0 GOGC=400 \
    go "$2" -gcflags=all=-dwarf=false "${@:3}" </dev/null
}

build_go() {
  local root=$2 name=$3 binaries=$4
  need_go
  rm -rf .cache/go/"$name"-*
  mkdir -p "$binaries"
  (cd "$1" && run_go "$root" build -ldflags=-w -o "$binaries/" ./...) >&2
}

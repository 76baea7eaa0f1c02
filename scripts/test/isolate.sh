#!/bin/sh
# isolate.sh PROGRAM [ARGUMENTS]   runs a test binary with the same limits and environment on every machine.
#
# Cargo (.cargo/config.toml) and suite.sh start every test through this script. The processes that a test starts inherit its
# settings. The variables that downloads need, such as those for proxies, mirrors and certificates, are kept.

# `cargo run` uses this script too. Only the name of a test or a benchmark ends with a hash.
case ${1##*/} in
  *-????????????????) ;;
  *) exec "$@" ;;
esac

# shellcheck disable=SC3045 # dash, ash and Bash all have these options.
ulimit -Sn 65536 2>/dev/null || ulimit -Sn "$(ulimit -Hn)"
umask 022

# Only Maven keeps the caller's JVM options, which may name a proxy or a trust store.
export MAVEN_OPTS="${JAVA_TOOL_OPTIONS:-} ${JDK_JAVA_OPTIONS:-} ${MAVEN_OPTS:-} ${_JAVA_OPTIONS:-}"

for name in $(env | LC_ALL=C sed -n 's/^\([A-Za-z_][A-Za-z0-9_]*\)=.*/\1/p'); do
  case $name in
    # The settings of the tests themselves.
    SIZEGATE_BIN | SIZEGATE_SCREENSHOTS | SIZEGATE_UPDATE_* | SIZEGATE_MISTAKE_SECONDS) ;;
    SIZEGATE_MODEL_* | SIZEGATE_SIMULATION_* | SIZEGATE_SOAK_* | SIZEGATE_STRESS_*) ;;
    # The settings of sizegate and its libraries.
    SIZEGATE_* | AWS_* | AZURE_* | GOOGLE_* | IDENTITY_ENDPOINT | SERVICE_ACCOUNT | NOTIFY_SOCKET) unset "$name" ;;
    MALLOC_* | GLIBC_TUNABLES | COLUMNS | LINES | NO_COLOR | CLICOLOR* | FORCE_COLOR | LANGUAGE | RUST_LOG) unset "$name" ;;
    # The settings of brokers, clients and other tools.
    KAFKA_* | KCAT_* | RCLONE_* | CLASSPATH | JAVA_TOOL_OPTIONS | *_JAVA_OPTIONS | PYTHONPATH | CDPATH) unset "$name" ;;
  esac
done
export TZ=UTC LC_ALL=C.UTF-8

# The tests' servers are local, and the names that must not resolve are in reserved domains.
no_proxy=${no_proxy:-${NO_PROXY:-}}
[ "$no_proxy" = '*' ] || no_proxy=${no_proxy:+$no_proxy,}localhost,127.0.0.1,127.0.0.0/8,.invalid,.test,.example
export no_proxy NO_PROXY="$no_proxy"

# A debug build reads its container's memory limit below this path, so it finds none.
export TEST_CGROUP_MOUNT=/dev/null
# A debug build starts threads for this many cores. Without a memory limit, each thread has its own buffers and decoders.
export TEST_CORES=2
export PROPTEST_RNG_SEED="${PROPTEST_RNG_SEED:-0}"

exec "$@"

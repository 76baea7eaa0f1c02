#!/usr/bin/env bash
# image.sh [BINARY]   builds and tests the container image without an engine or a registry
#
# Builds the OCI archive around a static binary (built here, or given) and checks its size, user, labels and health
# check. Then runs it in a read-only chroot as its own user, calls the health check and sends SIGTERM. Needs root and
# buildah. MAX_IMAGE_BYTES raises the size limit for an unoptimised binary.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/lib.sh
need buildah buildah

binary=${1:-$(scripts/release/static-binary.sh)}
work=$(mktemp -d)
storage=(--storage-driver vfs --root "$work/storage" --runroot "$work/run")
buildah() { command buildah "${storage[@]}" "$@"; }
pid=
cleanup() {
  if [ -n "$pid" ]; then kill -9 "$pid" 2>/dev/null && wait "$pid" || true; fi
  umount -R "$work/image" 2>/dev/null || true
  command buildah "${storage[@]}" rm --all >/dev/null 2>&1 || true
  rm -rf "$work"
}
trap cleanup EXIT
fail() { echo "image: $*" >&2 && exit 1; }

commit=$(git rev-parse --short=12 HEAD 2>/dev/null || echo unknown)
scripts/release/image-archive.sh "$binary" "$work/image.tar"

container=$(buildah from --quiet "oci-archive:$work/image.tar")
config=$(tar -xOf "$work/image.tar" "$(tar -xOf "$work/image.tar" manifest.json | sed 's/.*"Config": "\([^"]*\)".*/\1/')")
say() { python3 -c "import json,sys; d=json.loads(sys.argv[1])['config']; print($1)" "$config"; }
[ "$(say "d['User']")" = 65532:65532 ] || fail "it runs as $(say "d['User']")"
[ "$(say "d['StopSignal']")" = SIGTERM ] || fail "its stop signal is $(say "d['StopSignal']")"
[ "$(say "' '.join(d['Healthcheck']['Test'])")" = "CMD /sizegate check --ready" ] || fail "its health check is another"
[ "$(say "d['Labels']['org.opencontainers.image.revision']")" = "$commit" ] || fail "its label names another commit"
root=$(buildah mount "$container")
bytes=$(du -sb "$root" | cut -f1)
[ "$bytes" -le "${MAX_IMAGE_BYTES:-21000000}" ] || fail "it is $bytes bytes"

# Run: read-only, as its user, nothing of this machine in sight but the loopback device.
# Engines give a container devices of its own.
mkdir "$work/image" "$root/dev"
touch "$root/dev/random" "$root/dev/urandom"
mount --bind "$root" "$work/image"
mount -o remount,bind,ro "$work/image"
for device in random urandom; do mount --bind "/dev/$device" "$work/image/dev/$device"; done
port=$(free_ports 3)
chroot=$(PATH=$PATH:/usr/sbin command -v chroot)
# The program becomes sizegate itself, so that a signal reaches it as it does PID 1.
inside=(env -i SIZEGATE__LISTENER__BIND=127.0.0.1:"$port" SIZEGATE__ADMIN__BIND=0.0.0.0:$((port + 2))
  SIZEGATE__LISTENER__NODE_PORTS__NODE_IDS=1 SIZEGATE__CLUSTER__BOOTSTRAP_SERVERS=localhost:1
  "$chroot" --userspec=65532:65532 "$work/image" /sizegate)
[ "$("${inside[@]}" --version)" = "$("$binary" --version)" ] || fail "it is another version"
touch "$work/image/x" 2>/dev/null && fail "it can be written to"
"${inside[@]}" run >"$work/log" 2>&1 &
pid=$!
wait_for_line "$work/log" "sizegate is listening" "$pid"
code=0
"${inside[@]}" check --ready >"$work/ready" || code=$?
[ "$code" = 1 ] && grep -q "no broker" "$work/ready" || fail "the health check says $code: $(cat "$work/ready")"
kill -TERM "$pid"
wait "$pid" || fail "SIGTERM ended it with $?"
pid=
echo "The image ($((bytes / 1000)) kB) runs read-only as user 65532, reports its health and stops on SIGTERM."

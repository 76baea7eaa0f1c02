#!/usr/bin/env bash
# image-archive.sh BINARY ARCHIVE [NOTICES]   builds the container image around a static binary and writes it as an OCI archive
#
# Buildah builds the last stage of the Dockerfile, so neither a container engine nor a registry is needed.
set -euo pipefail
binary=$(realpath "${1:?usage: image-archive.sh BINARY ARCHIVE}")
archive=$(realpath -m "${2:?usage: image-archive.sh BINARY ARCHIVE}")
notices=${3:+$(realpath "$3")}
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/lib.sh
. scripts/lib.sh
need buildah buildah
need_python
umask 022

work=$(mktemp -d)
trap 'chmod -R u+w "$work"; rm -rf "$work"' EXIT
buildah=(buildah --storage-driver vfs --root "$work/storage" --runroot "$work/run")
fail() { echo "image: $*" >&2 && exit 1; }

# ldd lists each shared library with an arrow.
if [[ $(ldd "$binary" 2>&1) == *'=>'* ]]; then fail "$binary is not statically linked"; fi
read -r _ version _ < <("$binary" --version)

# Reproduce the output of the Dockerfile's first stage.
stage=$work/stage/root-fs
mkdir -p "$stage/etc/ssl/certs" "$stage/etc/sizegate"
install -s "$binary" "$stage/sizegate"
# The system's bundle may contain private CAs.
cat /usr/share/ca-certificates/mozilla/*.crt >"$stage/etc/ssl/certs/ca-certificates.crt"
install -D -m 644 -t "$stage/licenses" LICENSE
if [ -n "$notices" ]; then cp "$notices" "$stage/licenses"; else scripts/release/notices.sh "$stage/licenses/THIRD-PARTY-NOTICES"; fi
gzip -9n "$stage/licenses/THIRD-PARTY-NOTICES"
sed -n "s/.*echo '\(sizegate:x:65532:65532.*\)' .*/\1/p" Dockerfile >"$stage/etc/passwd"
sed -n "s/.*echo '\(sizegate:x:65532:\)' .*/\1/p" Dockerfile >"$stage/etc/group"
if [ ! -s "$stage/etc/passwd" ] || [ ! -s "$stage/etc/group" ]; then fail "cannot find the user in the Dockerfile"; fi

sed -n '/^FROM scratch/,$p' Dockerfile | sed 's/COPY --from=build/COPY --from=built/' >"$work/Dockerfile"
"${buildah[@]}" bud --quiet --format docker --build-context "built=$work/stage" \
  --timestamp "${SOURCE_DATE_EPOCH:-$(date +%s)}" --build-arg "VERSION=$version" \
  --build-arg "COMMIT=$(git rev-parse --short=12 HEAD 2>/dev/null || echo unknown)" \
  -t sizegate -f "$work/Dockerfile" "$work/stage" >/dev/null
"${buildah[@]}" push --quiet --disable-compression sizegate "dir:$work/image"
python3 scripts/release/oci-archive.py "$work/image" "$version" "$archive"

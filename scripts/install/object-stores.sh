#!/usr/bin/env bash
# object-stores.sh moto | s3s-fs | minio | azurite   an object store to test with, pinned; prints what starts it:
#   moto      the Python interpreter that has moto (its server keeps objects in memory) and boto3
#   s3s-fs    the program (objects are files)
#   minio     the program, from conda-forge
#   azurite   the folder of Node.js modules that has it
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/lib.sh
. scripts/tools.sh

s3s_fs=0.17.0

case ${1:-} in
  moto) python_venv stores/moto tests/stores/moto/requirements.txt ;;
  minio)
    use_conda minio-server 2025.01.20.14.49.07 || true
    command -v minio || { echo "This needs micromamba or MinIO." >&2 && exit 2; }
    ;;
  azurite) npm_modules stores/azurite tests/stores/azurite ;;
  s3s-fs)
    # Optimising all of it takes minutes, so only the benchmarks do. The hash functions are always optimised, because they
    # otherwise take most of an upload's CPU time, and uploads time out on a busy machine.
    level=${S3S_FS_OPT_LEVEL:-0}
    root=$PWD/.cache/stores/s3s-fs-$s3s_fs-O$level-fast-hashes
    hashes=("--config=profile.dev.package."{md-5,sha2,crc-fast}".opt-level=3")
    if ! [ -x "$root/bin/s3s-fs" ]; then
      mkdir -p .cache/stores
      exec 9>.cache/stores/.lock-s3s-fs
      flock 9
      if ! [ -x "$root/bin/s3s-fs" ]; then
        need_rust
        CARGO_PROFILE_DEV_OPT_LEVEL=$level CARGO_PROFILE_DEV_DEBUG=0 CARGO_INCREMENTAL=0 \
          cargo install s3s-fs --version "$s3s_fs" --features binary --locked --debug --quiet "${hashes[@]}" \
          --root "$root" >&2 </dev/null
      fi
    fi
    echo "$root/bin/s3s-fs"
    ;;
  *)
    sed -n '2,6s/^# //p' "$0" >&2
    exit 64
    ;;
esac

#!/usr/bin/env bash
# static-binary.sh   builds sizegate as a static binary, with the same flags as the Dockerfile, and prints its path
#
# SIZEGATE_PROFILE selects the Cargo profile (default: dist).
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/lib.sh
. scripts/lib.sh
need_rust

profile=${SIZEGATE_PROFILE:-dist}
target=$(uname -m)-unknown-linux-gnu
SIZEGATE_COMMIT=$(git rev-parse --short=12 HEAD 2>/dev/null || echo unknown)
export SIZEGATE_COMMIT
# With an explicit --target, the flags do not apply to procedural macros, which cannot be linked statically.
# Packed relocations save a megabyte.
RUSTFLAGS="-C target-feature=+crt-static --remap-path-prefix=$PWD=. --remap-path-prefix=${CARGO_HOME:-$HOME/.cargo}=cargo" \
  cargo rustc -p sizegate --profile "$profile" --locked --bin sizegate --target "$target" -- -C link-arg=-Wl,-z,pack-relative-relocs >&2 </dev/null
if [ "$profile" = dev ]; then profile=debug; fi
realpath "${CARGO_TARGET_DIR:-target}/$target/$profile/sizegate"

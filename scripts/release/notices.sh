#!/usr/bin/env bash
# notices.sh FILE   writes the licence notices of everything that is linked into the static binary
#
# cargo-bundle-licenses collects those of the crates. The C libraries and Rust's standard library follow.
set -euo pipefail
out=$(realpath -m "${1:?usage: notices.sh FILE}")
cd "$(dirname "$0")/../.."

version=5.0.0
root=$PWD/.cache/tools/cargo-bundle-licenses-$version
if [ ! -x "$root/bin/cargo-bundle-licenses" ]; then
  CARGO_PROFILE_DEV_DEBUG=0 cargo install --debug --quiet --locked --root "$root" --version $version cargo-bundle-licenses
fi
RUST_LOG=error "$root/bin/cargo-bundle-licenses" bundle-licenses --format yaml --prefer MIT --output "$out"

# append TITLE FILE
append() { printf '\n==== %s ====\n\n' "$1" | cat - "$2" >>"$out"; }

manifests=$(cargo metadata --locked --format-version 1 | grep -o '"manifest_path":"[^"]*"' | cut -d'"' -f4)
crate() { dirname "$(grep "/$1-[0-9][^/]*/Cargo.toml" <<<"$manifests")"; }
append zstd "$(crate zstd-sys)/zstd/LICENSE"
append liblz4 "$(crate lz4-sys)/liblz4/lib/LICENSE"
append libdeflate "$(crate libdeflate-sys)/libdeflate/COPYING"
append "The Rust standard library" "$(crate libc)/LICENSE-MIT"
append "The GNU C Library. To link sizegate with another version, build it from source" /usr/share/doc/libc6/copyright
append "The GNU Lesser General Public License" /usr/share/common-licenses/LGPL-2.1

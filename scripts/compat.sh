#!/usr/bin/env bash
# compat.sh   type-checks the main.rs, tests and benches of every release against the current library.
#
# Each release's programs become a package of their own below target/compat, with that release's dependencies and a path
# dependency on this checkout. The releases are read from git, so a shallow clone is not enough.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/lib.sh
. scripts/lib.sh
need_rust

releases=(615bc8d 4272d0e)

for release in "${releases[@]}"; do
  git cat-file -e "$release^{commit}" 2>/dev/null ||
    { echo "commit $release is not in this checkout; fetch the full history (git fetch --unshallow)" >&2 && exit 3; }
  package=target/compat/$release
  rm -rf "$package"
  mkdir -p "$package"
  git archive "$release" src/main.rs tests benches config | tar -xm -C "$package"
  cp Cargo.lock "$package"
  cat >"$package/Cargo.toml" <<EOF
[package]
name = "sizegate-$release"
edition = "2024"

[workspace]

[[bin]]
name = "sizegate"
path = "src/main.rs"

[lints.rust]
deprecated = "allow"

[dependencies.sizegate]
path = "../../.."

EOF
  # The release's dependencies and bench targets, then this workspace's profiles, so that compiled dependencies are shared.
  git show "$release:Cargo.toml" | sed -n '/^\[dependencies\]/,/^\[profile/p' | sed '$d' >>"$package/Cargo.toml"
  sed -n '/^\[profile/,$p' Cargo.toml >>"$package/Cargo.toml"
  cargo check --quiet --manifest-path "$package/Cargo.toml" --target-dir target --all-targets
  echo "The programs of $release type-check."
done

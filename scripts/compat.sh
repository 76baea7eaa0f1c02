#!/usr/bin/env bash
# compat.sh   type-checks the main.rs, tests and benches of every release against the current library.
#
# Each release's programs become a package of their own below target/compat, with that release's dependencies and a path
# dependency on this checkout. One more package depends on all of them, so that Cargo checks the library only once and the
# releases in parallel. The releases are read from git, so a shallow clone is not enough.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/lib.sh
. scripts/lib.sh
need_rust

releases=(615bc8d 8572810 d38055b6 11e8efb5 d9866982 93a39b1a 1c1d33ab e2e35dbc d7e1ba57 4060661b 4dd7400c 19c92a1c a27bdc53 929282f6 73f6a32c b2d7a92c b059b8ba)

# Cargo ignores the dev-dependencies of a package outside the current workspace, so the next two functions print them as
# ordinary dependencies.

# Prints the dependencies and bench targets of a release that is a single package.
package_targets() {
  git show "$1:Cargo.toml" | sed -n '/^\[dependencies\]/,/^\[profile/p' |
    sed -e '$d' -e "s/^\[dev-dependencies\]/[target.'cfg(all())'.dependencies]/"
}

# Prints the dependencies and targets of a release that is a workspace, for one package with the tests of all members.
# The release's test support crate is its own; its other crates are those of this checkout.
workspace_targets() {
  local manifest test
  manifest=$(git show "$1:Cargo.toml")
  # The version names the release, or Cargo would reuse the support crate of another release with the same version.
  sed -n '/^\[workspace.package\]/,/^\[profile/p' <<<"$manifest" |
    sed -e '$d' -e 's|path = "crates/|path = "../../../crates/|' -e "s|^\(version = \".*\)\"|\1+$1\"|"
  echo '[dependencies]'
  echo 'sizegate-test-support = { workspace = true, features = ["metrics", "tickets"] }'
  sed -n '/^\[workspace.dependencies\]/,/^\[profile/s/^\([a-z0-9_-]*\) = .*/\1.workspace = true/p' <<<"$manifest" |
    grep -v '^sizegate-test-support'
  grep -A2 --no-group-separator '^\[\[bench\]\]' <<<"$manifest"
  git ls-tree -r --name-only "$1" crates tests/e2e | grep -E '/(tests/(it/main|[a-z_]+)|e2e/src/main)\.rs$' | grep -v '^crates/.*/src/' |
    while read -r test; do
      printf '[[test]]\nname = "%s"\npath = "%s"\n' "${test//[\/.]/_}" "$test"
    done
}

all=target/compat/all
mkdir -p $all/src
: >$all/src/lib.rs
cp Cargo.lock $all
# This workspace's profiles let the check share compiled dependencies with the other builds.
cat >$all/Cargo.toml <<EOF
[package]
name = "sizegate-releases"
edition = "2024"

[workspace]

$(sed -n '/^\[profile/,$p' Cargo.toml)

[dependencies]
EOF

for release in "${releases[@]}"; do
  git cat-file -e "$release^{commit}" 2>/dev/null ||
    { echo "commit $release is not in this checkout; fetch the full history (git fetch --unshallow)" >&2 && exit 3; }
  package=target/compat/$release
  rm -rf "$package"
  mkdir -p "$package"
  programs=(src/main.rs tests benches config)
  targets=package_targets
  if git cat-file -e "$release:crates" 2>/dev/null; then
    programs+=(':(glob)crates/*/tests/**')
    targets=workspace_targets
  fi
  git archive "$release" "${programs[@]}" | tar -xm -C "$package"
  cat >"$package/Cargo.toml" <<EOF
[package]
name = "sizegate-$release"
edition = "2024"

[workspace]

[[bin]]
name = "sizegate"
path = "src/main.rs"

[features]
default = ["external-tests"]
external-tests = []

[lints.rust]
deprecated = "allow"

[dependencies.sizegate]
path = "../../.."

EOF
  "$targets" "$release" >>"$package/Cargo.toml"
  echo "sizegate-$release = { path = \"../$release\" }" >>$all/Cargo.toml
done

cargo check --quiet --manifest-path $all/Cargo.toml --target-dir target --all-targets "${releases[@]/#/--package=sizegate-}"
echo "The programs of ${#releases[@]} releases type-check."

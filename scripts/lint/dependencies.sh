#!/usr/bin/env bash
# dependencies.sh   licences, bans and sources of all dependencies, and those that nothing uses
#
# Advisories change without a change of ours, and their database must be fetched: scripts/supply-chain.sh has them.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/lib.sh
. scripts/tools.sh
need_rust

deny=$(cargo_deny)
"$deny" --locked --workspace check licenses bans sources

# Cargo warns of unused dependencies. Denying that lint in the manifests would also fail users' builds on other platforms.
# The commands are those of `make lint lint-fuzz lint-bench`, so that nothing is compiled again.
export CARGO_BUILD_WARNINGS=deny
cargo clippy --locked --workspace --features external-tests --all-targets -- -D warnings
cargo clippy --locked --manifest-path fuzz/Cargo.toml --target-dir target --no-default-features -- -D warnings
cargo clippy --locked --manifest-path benches/loopback/Cargo.toml --target-dir target --all-targets -- -D warnings
cargo clippy --locked --manifest-path tests/compatibility/rskafka/Cargo.toml --target-dir target -- -D warnings

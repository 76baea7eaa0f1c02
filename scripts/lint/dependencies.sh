#!/usr/bin/env bash
# dependencies.sh   licences, bans and sources of all dependencies
#
# Advisories change without a change of ours, and their database must be fetched: scripts/supply-chain.sh has them.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/lib.sh
. scripts/tools.sh
need_rust

deny=$(cargo_deny)
"$deny" --locked --workspace check licenses bans sources

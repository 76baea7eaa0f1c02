#!/usr/bin/env bash
# supply-chain.sh [--offline] [--advisories]   checks the advisories, licences, bans and sources of all dependencies, and writes the SBOM
#
# The advisory database is fetched from RustSec; --offline uses the one that was fetched last. --advisories checks only those.
# The SBOM is target/sbom/sizegate.cdx.json (CycloneDX 1.5), and needs cargo-cyclonedx on the PATH.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/tools.sh

offline=()
if [[ " $* " == *" --offline "* ]]; then offline=(--offline); fi
deny=$(cargo_deny)
if [[ " $* " == *" --advisories "* ]]; then exec "$deny" "${offline[@]}" --locked --workspace check advisories; fi
command -v cargo-cyclonedx >/dev/null || { echo "needs cargo-cyclonedx: cargo install cargo-cyclonedx --locked" >&2 && exit 2; }

"$deny" "${offline[@]}" --locked --workspace check
# It writes beside the manifest.
cargo-cyclonedx cyclonedx --format json --spec-version 1.5 --override-filename sizegate.cdx
mkdir -p target/sbom
# Where it was made is nobody's business.
sed "s|path+file://$PWD|path+file:///sizegate|g" sizegate.cdx.json >target/sbom/sizegate.cdx.json
# It writes one file for each member of the workspace.
rm -f {.,crates/*,tests/*}/sizegate.cdx.json
echo "the SBOM is target/sbom/sizegate.cdx.json"

#!/usr/bin/env bash
# Regenerates the screenshots in the README and docs/.
#
#   scripts/test/screenshots.sh [FOLDER]    (default: docs/images)
#
# The admin page is captured in Chromium, with the traffic of a test that uses a real broker: tests/it/external/page.rs.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/lib.sh
need_rust

folder=${1:-docs/images}
mkdir -p "$folder"
folder=$(cd "$folder" && pwd)
SIZEGATE_SCREENSHOTS=$folder cargo test "${whole_workspace[@]}" "${fast_build[@]}" --tests -- page::a_healthy_system </dev/null
ls -l "$folder"

#!/usr/bin/env bash
# Regenerates the screenshots in the README and docs/.
#
#   scripts/test/screenshots.sh [FOLDER]    (default: docs/images)
#
# The admin page is captured in Chromium. The dashboard panels are drawn from the results of their queries against a
# real Prometheus, without Grafana. The traffic comes from two tests that use a real Kafka broker: see
# tests/it/external/page.rs and tests/e2e/src/external/monitoring/dashboards.rs.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/lib.sh
need_rust

folder=${1:-docs/images}
mkdir -p "$folder"
folder=$(cd "$folder" && pwd)
SIZEGATE_SCREENSHOTS=$folder cargo test "${whole_workspace[@]}" --tests -- page::a_healthy_system dashboards::every_query </dev/null
ls -l "$folder"

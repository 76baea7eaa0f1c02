#!/usr/bin/env bash
# browser-env.sh   a browser (Chromium, from the system) and what drives it, pinned by its lock file; prints the
# folder of modules (for NODE_PATH)
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/lib.sh

# Chromium without its own windows and toolbars, where the system has that: it opens a page for a fraction of the CPU.
command -v chromium-headless-shell >/dev/null || install_packages chromium-headless-shell || need chromium chromium
npm_modules browser tests/browser

#!/usr/bin/env bash
# browser-env.sh   a browser (Chromium) and what drives it, pinned by its lock file; prints the
# folder of modules (for NODE_PATH)
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/lib.sh

scripts/install/debian.sh chromium >/dev/null
npm_modules browser tests/browser

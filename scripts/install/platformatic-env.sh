#!/usr/bin/env bash
# platformatic-env.sh   installs @platformatic/kafka and the other modules in tests/compatibility/node; prints their folder
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/lib.sh
. scripts/lib.sh

npm_modules compatibility-node tests/compatibility/node

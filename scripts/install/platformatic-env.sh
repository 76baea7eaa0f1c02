#!/usr/bin/env bash
# platformatic-env.sh   installs @platformatic/kafka and the other modules in tests/compatibility/node; prints their folder
set -euo pipefail
shopt -s inherit_errexit
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/lib.sh
. scripts/lib.sh

modules=$(npm_modules compatibility-node tests/compatibility/node)
# @platformatic/kafka needs a newer Node.js, which the install script of the package `node` provides.
[ -x "$modules/node/bin/node" ] || (cd "$modules/.." && npm rebuild node --loglevel error) >&2 </dev/null
echo "$modules"

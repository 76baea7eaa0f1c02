#!/usr/bin/env bash
# test-fast.sh [FILTER...]   runs every test that starts no broker or client, which is every test outside a module named `external`.
#
#   scripts/test-fast.sh faults::     only the tests whose names contain "faults::"
set -euo pipefail
exec "$(dirname "$0")/test/suite.sh" fast "$@"

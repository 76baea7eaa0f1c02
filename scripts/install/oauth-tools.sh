#!/usr/bin/env bash
# oauth-tools.sh server | msk-signer   a pinned tool for the tests of token logins; prints what starts it:
#   server       the folder of Node.js modules that has oauth2-mock-server
#   msk-signer   the Python interpreter that has AWS's signer for Amazon MSK
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/lib.sh

case ${1:-} in
  server) npm_modules oauth-server tests/oauth/server ;;
  msk-signer) python_venv msk-signer tests/oauth/msk/requirements.txt ;;
  *)
    sed -n '2,4s/^# //p' "$0" >&2
    exit 64
    ;;
esac

#!/usr/bin/env bash
# python-env.sh [examples]   creates a virtual environment with pinned packages and prints its interpreter.
#
# The environment holds the Python test clients. With "examples", it holds only the examples' own requirements.
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/lib.sh
. scripts/lib.sh

case $#:${1:-} in
  0:) python_venv python tests/clients/python/requirements.txt ;;
  1:examples) python_venv examples examples/requirements.txt ;;
  *) echo "usage: python-env.sh [examples]" >&2 && exit 64 ;;
esac

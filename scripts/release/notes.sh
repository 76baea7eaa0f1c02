#!/usr/bin/env bash
# notes.sh   prints the changelog's newest section without its heading. GitHub limits a release's notes to 125,000 characters.
set -euo pipefail
cd "$(dirname "$0")/../.."

awk '/^## / { sections++; next } sections == 1' CHANGELOG.md

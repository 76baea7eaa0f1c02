#!/usr/bin/env bash
# Fails if a line of the product's Rust source has more than 130 characters.
#
# rustfmt cannot shorten a string literal, and leaves the whole expression around a long one unformatted.
set -euo pipefail
cd "$(dirname "$0")/../.."

# The pattern skips the continuation bytes of UTF-8, so that it counts characters in any locale.
if LC_ALL=C grep -rnE --include='*.rs' $'^([^\x80-\xbf][\x80-\xbf]*){131}' src crates/*/src; then
  echo "These lines have more than 130 characters. Continue a long string with a backslash." >&2
  exit 1
fi

#!/usr/bin/env bash
# lint-shell.sh   runs ShellCheck on every shell script except for the exempt ones
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/lib.sh
. scripts/lib.sh
need shellcheck shellcheck

# These scripts are older than the check and do not pass it. Do not add to the list.
exempt=(deploy/compose/produce.sh scripts/{compatibility,demo,fuzz,image,kafka-format,kafka-node,lib,prometheus,soak}.sh)

status=0
for script in .ci/run scripts/*.sh fuzz/*.sh deploy/*/*.sh; do
  [[ " ${exempt[*]} " == *" $script "* ]] || shellcheck --external-sources "$script" || status=1
done
exit "$status"

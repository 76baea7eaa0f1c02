#!/usr/bin/env bash
# init.sh CHECK...   the first process of the namespaces: moves into the cluster's cgroups, and starts run.sh
#
# The `unshare` that waits for this process stays outside. Under cgroup v2, it would keep the pods from getting controllers.
set -euo pipefail
# shellcheck source=scripts/release/kubernetes/cgroups.sh
. scripts/release/kubernetes/cgroups.sh

fail() { echo "check-kubernetes: $*" >&2 && exit 1; }

join_new_cgroups
exec unshare --cgroup catatonit -- bash scripts/release/kubernetes/run.sh "$@"

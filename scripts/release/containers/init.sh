#!/usr/bin/env bash
# init.sh CHECK...   the first process of the namespaces: gives Docker cgroups of its own, and starts run.sh
set -euo pipefail
# shellcheck source=scripts/release/kubernetes/cgroups.sh
. scripts/release/kubernetes/cgroups.sh

fail() { echo "check-containers: $*" >&2 && exit 1; }

run=(catatonit -- bash scripts/release/containers/run.sh "$@")
if [ "${engine:?}" = podman ]; then exec "${run[@]}"; fi
join_new_cgroups
exec unshare --cgroup "${run[@]}"

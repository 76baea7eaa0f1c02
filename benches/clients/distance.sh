#!/usr/bin/env bash
# distance.sh SIZEGATE [--before SIZEGATE] [ARGUMENTS]   puts a broker behind a delayed link, and runs distance.py with the arguments.
#
# `scripts/bench.sh distance` builds sizegate and calls this script. It needs access to /dev/net/tun. Both ends of the link are in
# network namespaces of their own, so no setting of the machine changes.
set -euo pipefail
sizegate=$(realpath "${1:?usage: distance.sh SIZEGATE [--before SIZEGATE] [ARGUMENTS]}")
shift
export PROXIES="128 MiB,128MiB;768 MiB,768MiB"
if [ "${1:-}" = --before ]; then
    PROXIES+=";128 MiB before,128MiB,$(realpath "$2")"
    shift 2
fi
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/lib.sh
. scripts/lib.sh
PATH=$PATH:/usr/sbin
need ip iproute2
need openssl openssl
# The namespaces have no route out, so everything is fetched first.
for jars in broker client; do scripts/install/kafka-libs.sh $latest_kafka $jars >/dev/null; done
python=$(scripts/install/python-env.sh)

# near PYTHON SIZEGATE [ARGUMENTS]   runs in the clients' namespace.
near() {
    local dir far
    dir=$(mktemp -d)
    mkfifo "$dir"/{delay,far,link}
    unshare --net sh -c 'echo && exec sleep infinity >/dev/null' >"$dir/far" &
    far=$!
    read -r <"$dir/far"
    "$1" -B benches/clients/link.py "$dir/delay" >"$dir/link" &
    # shellcheck disable=SC2064 # The variables are local.
    trap "kill $far $!; rm -r '$dir'" EXIT
    read -r <"$dir/link"
    ip link set far netns $far
    ip -batch - <<<$'link set lo up\naddress add 10.77.0.1/24 dev near\nlink set near up'
    nsenter -t $far -n ip -batch - <<<$'link set lo up\naddress add 10.77.0.2/24 dev far\nlink set far up'
    BROKER_HOST=10.77.0.2 BROKER_LAUNCHER="nsenter -t $far -n" MEASURE=${MEASURE:-distance.py} \
        benches/clients/start.sh "$2" --host 10.77.0.2 --link "$dir/delay" "${@:3}"
}
export -f near
as_root=(--user --map-root-user)
[ "$(id -u)" != 0 ] || as_root=()
exec unshare "${as_root[@]}" --net bash -euc 'near "$@"' near "$python" "$sizegate" "$@"

# shellcheck shell=bash disable=SC2034,SC2154
# The packaged chart's replica and validation hook. run.sh sources this file and defines its variables.

render() {
  helm template sizegate "dist/sizegate-$version.tgz" --kube-version 1.34.0 --set "bootstrapServers={$host:9092}" \
    --set listener.advertisedHost=127.0.0.1 "$@"
}

render --show-only templates/validation.yaml --set config.limits.record_bytes=64XB >"$work/hook.yaml"
play "$work/hook.yaml"
if [ "$(podman wait "$container")" != 64 ] || ! logged "$container" limits.record_bytes; then
  fail "the hook accepted an invalid limit: $(podman logs "$container" 2>&1)"
fi
remove_pods

render --no-hooks >"$work/chart.yaml"
play "$work/chart.yaml"
eventually "the replica's probes pass" probes_pass "$work/chart.yaml"
logged "$container" "768MiB (the container's limit)" || fail "sizegate did not find the memory limit: $(podman logs "$container" 2>&1)"
start_application
proxy=127.0.0.1:9092
produce 100000

# Replace the file, as the kubelet does when the ConfigMap changes.
config=$(podman volume inspect -f '{{.Mountpoint}}' sizegate)/sizegate.yaml
sed -i 's/^mode: observe/mode: enforce\nlimits: {record_bytes: 64KiB}/' "$config"
eventually "the new limit applies" expect_refusal
scrape "$address:9644"
restart_under_load "$container" chart-load
remove_pods
echo "chart: the hook rejects an invalid limit; a replica reloads, is scraped, and loses nothing on SIGTERM under load."

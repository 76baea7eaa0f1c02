# shellcheck shell=bash disable=SC2034,SC2154
# The Debian package on Debian 13, whose NSS modules crash an older static glibc. run.sh sources this file and defines its
# variables.

lintian --allow-root --fail-on error --display-level '>=error' dist/*.deb || fail "lintian reports errors"

cp -a "$debian" "$work/debian"
# The variable lets systemd boot on a host with cgroup v1.
podman run -d --name debian --hostname replica-1 --cgroup-parent "/$cgroup" --network host --systemd=always \
  --cap-add SYS_ADMIN,SYS_PTRACE -v "$PWD/dist:/dist:ro" --rootfs "$work/debian" \
  /sbin/init SYSTEMD_CGROUP_ENABLE_LEGACY_FORCE=1 systemd.unified_cgroup_hierarchy=0 >/dev/null
inside() { podman exec -i debian bash -ec "$1"; }
eventually "systemd has started" inside 'systemctl is-active multi-user.target'
# LoadCredential= needs shared mounts, as on a host.
inside 'mount --make-rshared / && dpkg -i /dist/*.deb' >/dev/null

# The broker's name needs a search domain, as in a pod, and the name server's root would give a wrong answer. The first
# name server refuses every query.
inside "grep -q myhostname /etc/nsswitch.conf
  printf 'nameserver 127.0.0.2\nnameserver 127.0.0.1\nsearch bad..domain svc.cluster.local\noptions ndots:5\n' >/etc/resolv.conf
  dnsmasq --no-resolv --no-hosts --user=root --bind-interfaces --listen-address=127.0.0.2 --pid-file=
  dnsmasq --no-resolv --no-hosts --user=root --bind-interfaces --listen-address=127.0.0.1 --local=/cluster.local/ \\
    --host-record=kafka.prod.svc.cluster.local,$host --host-record=kafka.prod,127.0.0.9"

# configure PORT LIMIT
configure() {
  inside 'cat >/etc/sizegate/sizegate.yaml' <<YAML
cluster: {bootstrap_servers: [kafka.prod:9092]}
admin: {token_file: '\${CREDENTIALS_DIRECTORY}/token'}
listener: {bind: '127.0.0.1:$1', advertised_host: 127.0.0.1}
limits: {record_bytes: $2}
YAML
}

# Follow the unit's comments on secrets and on ports below 1024.
token=0123456789abcdef0123456789abcdef
inside "echo $token >/etc/sizegate/token && chmod 600 /etc/sizegate/token
  mkdir -p /etc/systemd/system/sizegate.service.d && cat >/etc/systemd/system/sizegate.service.d/local.conf
  systemctl daemon-reload" <<UNIT
[Service]
LoadCredential=token:/etc/sizegate/token
PrivateUsers=no
CapabilityBoundingSet=CAP_NET_BIND_SERVICE
AmbientCapabilities=CAP_NET_BIND_SERVICE
LimitNOFILE=20000
UNIT
configure 992 1MB
inside 'systemctl start sizegate' || fail "$(inside 'journalctl -u sizegate --no-pager')"
proxy=127.0.0.1:992
eventually "the service forwards records" produce 100000
[[ $(get -H "Authorization: Bearer $token" 127.0.0.1:9644/api/v1/status) == *replica-1:9644* ]] || fail "the replica does not know its host name"

configure 992 64KiB
inside 'systemctl reload sizegate' || fail "$(inside 'journalctl -u sizegate --no-pager')"
eventually "the new limit applies" expect_refusal
configure 992 64XB
if inside 'systemctl reload sizegate' 2>/dev/null; then fail "reloading an invalid file succeeded"; fi
expect_refusal || fail "the failed reload disturbed the service"
if inside 'systemctl restart sizegate' 2>/dev/null; then fail "restarting with an invalid file succeeded"; fi
[ "$(inside 'systemctl show -P SubState sizegate')" = failed ] || fail "systemd keeps restarting the service"

# The reminder fails while a diverted record waits, and succeeds after the redrive.
for topic in logs logs.oversized; do kcat -L -b "$host:9092" -t $topic >/dev/null; done
inside 'cat >/etc/sizegate/sizegate.yaml' <<YAML
cluster: {bootstrap_servers: [kafka.prod:9092]}
listener: {bind: '127.0.0.1:992', advertised_host: 127.0.0.1}
rules: [{name: logs, topics: [logs], limits: {record_bytes: 64KiB}, action: divert}]
YAML
inside 'systemctl reset-failed sizegate && systemctl start sizegate && systemctl enable --quiet --now sizegate-divert-list.timer'
eventually "the service is ready" get 127.0.0.1:9644/readyz
printf '%0100000d\n' 0 | kcat -P -b "$proxy" -t logs
if inside 'systemctl start sizegate-divert-list' 2>/dev/null; then fail "the reminder succeeded although a record waits"; fi
[ "$(inside 'systemctl show -P ExecMainStatus sizegate-divert-list')" = 1 ] ||
  fail "$(inside 'journalctl -u sizegate-divert-list')"
inside 'sizegate divert redrive logs --config /etc/sizegate/sizegate.yaml --exceed-rule --apply >/dev/null
  systemctl start sizegate-divert-list
  systemctl stop sizegate' || fail "$(inside 'journalctl -u sizegate-divert-list')"

# The collection is repeated while it is unfinished. A stand-in for sizegate exits with the codes in GC_ARGS, one for each call.
inside 'install /dev/stdin /opt/stand-in' <<'STAND_IN'
#!/bin/sh
echo >>"$STATE_DIRECTORY/calls"
shift $((4 + $(wc -l <"$STATE_DIRECTORY/calls")))
exit "$1"
STAND_IN
# collect CODES   prints the unit's result, its exit status and the number of calls.
collect() {
  inside 'rm -f /var/lib/sizegate/calls && cd /etc/systemd/system && install -D -m 644 /dev/stdin sizegate-gc.service.d/local.conf
    systemctl daemon-reload
    systemctl start sizegate-gc 2>/dev/null || true
    { systemctl show -P Result -P ExecMainStatus sizegate-gc && wc -l </var/lib/sizegate/calls; } | xargs' <<UNIT
[Service]
BindReadOnlyPaths=/opt/stand-in:/usr/bin/sizegate
Environment="GC_ARGS=$1"
UNIT
}
[ "$(collect '1 1 0')" = 'success 0 3' ] || fail "the collection was not repeated: $(inside 'journalctl -u sizegate-gc')"
[ "$(collect '2 0')" = 'exit-code 2 1' ] || fail "a failed collection was not reported: $(inside 'journalctl -u sizegate-gc')"

# A reload also fails if only a certificate is wrong.
for name in tls other; do
  openssl req -x509 -newkey ed25519 -nodes -subj /CN=localhost -keyout "$work/debian/etc/sizegate/$name.key" \
    -out "$work/debian/etc/sizegate/$name.crt" 2>/dev/null
done
configure 992 64KiB
inside 'cd /etc/sizegate && chmod 644 tls.*
  sed -i "s|^listener: {|&tls: {cert_file: /etc/sizegate/tls.crt, key_file: /etc/sizegate/tls.key}, |" sizegate.yaml
  systemctl start sizegate
  systemctl reload sizegate
  cp other.crt tls.crt' || fail "$(inside 'journalctl -u sizegate --no-pager')"
if inside 'systemctl reload sizegate' 2>/dev/null; then fail "reloading a mismatched certificate succeeded"; fi
podman rm -f --time 0 debian >/dev/null
echo "package: on Debian 13, it resolves names, binds a low port, reloads, rejects invalid files, reports a diverted record, and repeats a collection."

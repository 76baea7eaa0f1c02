#!/usr/bin/env bash
# check-install.sh [METHOD...]   installs sizegate outside the checkout and tests it in front of a real broker
#
#   tarball   unpacks the tarball from dist/
#   deb       installs, upgrades, removes and purges the package from dist/ in a temporary root
#   cargo     runs `cargo install --locked --git` on the committed sources, which is a full release build
#
# All methods run by default. Each installed binary must accept a small record and refuse an oversized one.
# Run `make dist` first. SIZEGATE_PROFILE selects another Cargo profile for `cargo install`, such as `demo`.
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/lib.sh
. scripts/lib.sh

fail() { echo "check-install: $*" >&2 && exit 1; }

[ $# -gt 0 ] || set -- tarball deb cargo
for method in "$@"; do
  case $method in
    tarball | deb)
      [ -f dist/SHA256SUMS ] || fail "dist/ is missing; run 'make dist' first"
      (cd dist && sha256sum --quiet --check SHA256SUMS)
      ;;
    cargo) need_rust ;;
    *) echo "usage: check-install.sh [tarball|deb|cargo]..." >&2 && exit 64 ;;
  esac
done
need kcat kcat
need curl curl
need_java

repository=$PWD
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
work=$(mktemp -d)
kafka_pid='' sizegate_pid=''
clean_up() {
  if [ -n "$sizegate_pid" ]; then end_process "$sizegate_pid"; fi
  if [ -n "$kafka_pid" ]; then end_process "$kafka_pid"; fi
  rm -rf "$work"
}
trap clean_up EXIT
trap 'exit 130' INT TERM

# The broker and its controller take the first two ports.
kafka_port=$(free_ports 5)
broker=127.0.0.1:$kafka_port proxy=127.0.0.1:$((kafka_port + 2)) admin=127.0.0.1:$((kafka_port + 4))
scripts/kafka/kafka-properties.sh "$work/kafka" "$kafka_port"
echo auto.create.topics.enable=true >>"$work/kafka/server.properties"
scripts/kafka/kafka-node.sh "${KAFKA_VERSION:-$latest_kafka}" "$work/kafka" >"$work/kafka.log" 2>&1 </dev/null &
kafka_pid=$!
wait_for_line "$work/kafka.log" "Kafka Server started" "$kafka_pid"
cd "$work"

# write_config FILE
write_config() {
  cat >"$1" <<YAML
cluster: {bootstrap_servers: ["$broker"]}
listener: {bind: "$proxy", advertised_host: 127.0.0.1, node_ports: {first: $((kafka_port + 3)), node_ids: "1"}}
admin: {bind: "$admin"}
limits: {record_bytes: 64KiB}
YAML
}

# produce ADDRESS TOPIC BYTES   sends one record.
produce() {
  head -c "$3" /dev/zero | tr '\0' x | kcat -P -b "$1" -t "$2" -p 0 -X message.timeout.ms=60000
}

# check_refusal TOPIC BINARY CONFIG
check_refusal() {
  local topic=$1 binary=$2 config=$3 sizes
  [[ $("$binary" --version) == "sizegate $version "* ]] || fail "$topic: the binary is not sizegate $version"
  # The broker accepts this size, so only sizegate can refuse it below.
  produce "$broker" "$topic" 100000
  "$binary" run --config "$config" >"$topic.log" 2>&1 </dev/null &
  sizegate_pid=$!
  local deadline=$((SECONDS + 60))
  until "$binary" check --ready --config "$config" >/dev/null 2>&1; do
    if [ $SECONDS -ge $deadline ]; then fail "$topic: sizegate did not become ready: $(cat "$topic.log")"; fi
    sleep 0.2
  done

  if produce "$proxy" "$topic" 100000 2>"$topic.error"; then fail "$topic: the oversized record was accepted"; fi
  grep -q 'Message size too large' "$topic.error" || fail "$topic: unexpected error: $(cat "$topic.error")"
  produce "$proxy" "$topic" 1000
  sizes=$(kcat -C -q -e -b "$proxy" -t "$topic" -p 0 -o beginning -f '%S ')
  [ "$sizes" = "100000 1000 " ] || fail "$topic: the topic holds records of unexpected sizes: $sizes"
  curl -fsS --noproxy '*' "http://$admin/api/v1/refusals" >"$topic.json"
  grep -q 'sizegate refused' "$topic.json" || fail "$topic: sizegate did not report the refusal"

  end_process "$sizegate_pid"
  sizegate_pid=''
  echo "$topic: sizegate $version accepted 1,000 bytes and refused 100,000 bytes"
}

# check_files PREFIX   checks the files that the tarball and the package share.
check_files() {
  local file program
  for file in "$1"/share/{man/man1/sizegate{,-run,-claim-gc,-divert-list}.1.gz,bash-completion/completions/sizegate} \
    "$1"/share/{zsh/*/_sizegate,fish/vendor_completions.d/sizegate.fish,doc/sizegate/LICENSE}; do
    [ -s "$file" ] || fail "$file is missing"
  done
  [[ $(ldd "$1/bin/sizegate" 2>&1) != *'=>'* ]] || fail "$1/bin/sizegate is not statically linked"
  [[ $(readelf --sections "$1/bin/sizegate") != *.symtab* ]] || fail "$1/bin/sizegate is not stripped"
  for file in "$1"/lib/systemd/system/sizegate-{gc,divert-list}.timer; do [ -s "$file" ] || fail "$file is missing"; done
  for file in "$1"/lib/systemd/system/sizegate{,-gc,-divert-list}.service; do
    # A shell may repeat the program, which then follows the shell's script and name.
    program=$(sed -nE "s|^ExecStart=(/bin/sh -c '[^']*' sh )?([^ ]*).*|\\2|p" "$file")
    [[ -n $program && $1/bin/sizegate == *"$program" ]] || fail "$file starts $program, not the installed binary"
  done
}

check_tarball() {
  local prefix=$work/tarball/usr/local
  mkdir -p "$prefix"
  tar -xzf "$repository/dist/sizegate-$version"-linux-*.tar.gz -C "$prefix" --strip-components=1
  check_files "$prefix"
  check_refusal tarball "$prefix/bin/sizegate" "$work/sizegate.yaml"
}

# The package's scripts honour DPKG_ROOT, so nothing outside the temporary root changes.
scratch_dpkg() {
  PATH=$PATH:/usr/sbin:/sbin dpkg --root="$work/deb" --log="$work/dpkg.log" --force-not-root --force-script-chrootless \
    "$@" >"$work/dpkg.out" 2>&1 </dev/null || fail "dpkg $*: $(cat "$work/dpkg.out")"
}

check_deb() {
  local root=$work/deb package=("$repository/dist/sizegate_$version"_*.deb)
  local config=$root/etc/sizegate/sizegate.yaml
  mkdir -p "$root"/var/lib/dpkg/{info,updates}
  touch "$root/var/lib/dpkg/status"
  scratch_dpkg --install "${package[0]}"
  check_files "$root/usr"
  [ ! -e "$root/etc/systemd" ] || fail "the package enabled a unit"
  "$root/usr/bin/sizegate" check --config "$config" >/dev/null || fail "the default configuration is invalid"

  # Edit the configuration, then upgrade to a copy of the package that has a higher version.
  write_config "$config"
  dpkg-deb --raw-extract "${package[0]}" next
  sed -i 's/^Version: .*/&+next/' next/DEBIAN/control
  dpkg-deb --root-owner-group -Znone --build next next.deb >/dev/null
  scratch_dpkg --install next.deb
  grep -q '^Version: .*+next$' "$root/var/lib/dpkg/status" || fail "the package was not upgraded"
  cmp -s "$config" sizegate.yaml || fail "the upgrade replaced the edited configuration"
  check_refusal deb "$root/usr/bin/sizegate" "$config"

  scratch_dpkg --remove sizegate
  if [ -e "$root/usr/bin/sizegate" ] || [ ! -e "$config" ]; then fail "removal must delete the binary and keep the configuration"; fi
  scratch_dpkg --purge sizegate
  [ ! -e "$config" ] || fail "purging kept the configuration"
  echo "deb: the edited configuration survived an upgrade and a removal, and purging deleted it"
}

check_cargo() {
  CARGO_INSTALL_ROOT=$work/cargo cargo install --locked --git "file://$repository" sizegate \
    ${SIZEGATE_PROFILE:+--profile "$SIZEGATE_PROFILE"} </dev/null
  check_refusal cargo "$work/cargo/bin/sizegate" "$work/sizegate.yaml"
}

write_config sizegate.yaml
for method in "$@"; do
  case $method in
    tarball) check_tarball ;;
    deb) check_deb ;;
    cargo) check_cargo ;;
  esac
done

#!/usr/bin/env bash
# debian.sh kcat | haproxy | rsyslogd | syslog-ng | chromium | promtool | rclone | jq | zstd | containerd   prints the path of a test's program
#
# A program that the system lacks is unpacked from its Debian or Ubuntu packages into .cache/debian, with the libraries that
# the system lacks. Nothing is installed and no service starts, so this also works without root.
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/lib.sh
. scripts/lib.sh

program=${1:-}
names=("$program")
# The installed program that serves if the packages cannot be fetched.
substitute=
case $program in
  kcat) packages=(kcat) binary=usr/bin/kcat ;;
  haproxy) packages=(haproxy) binary=usr/sbin/haproxy ;;
  rsyslogd)
    packages=(rsyslog rsyslog-kafka) binary=usr/sbin/rsyslogd
    compgen -G '/usr/lib*/rsyslog/omkafka.so' >/dev/null || compgen -G '/usr/lib/*/rsyslog/omkafka.so' >/dev/null || names=()
    ;;
  syslog-ng)
    packages=(syslog-ng-core syslog-ng-mod-rdkafka) binary=usr/sbin/syslog-ng
    compgen -G '/usr/lib*/syslog-ng/*/libkafka.so' >/dev/null || names=()
    ;;
  # The headless shell opens a page for a fraction of the full browser's CPU time.
  chromium)
    packages=(chromium-headless-shell chromium-common) binary=usr/lib/chromium/chromium-headless-shell
    names=(chromium-headless-shell) substitute=chromium
    ;;
  rclone) packages=(rclone) binary=usr/bin/rclone ;;
  jq) packages=(jq) binary=usr/bin/jq ;;
  zstd) packages=(zstd) binary=usr/bin/zstd ;;
  promtool) packages=(prometheus) binary=usr/bin/promtool ;;
  # `make check-kubernetes` takes the other programs from the same tree, so an installed containerd does not count.
  containerd) packages=(containerd runc containernetworking-plugins busybox-static) binary=usr/bin/containerd names=() ;;
  *) echo "usage: debian.sh kcat | haproxy | rsyslogd | syslog-ng | chromium | promtool | rclone | jq | zstd | containerd" >&2 && exit 64 ;;
esac

for name in "${names[@]}"; do
  if PATH=$PATH:/usr/sbin command -v "$name"; then exit 0; fi
done

cache=$PWD/.cache/debian
home=$cache/$program

# Runs apt-get with package lists and downloads of its own.
private_apt() {
  apt-get -qq -o "Dir::State::lists=$cache/lists" -o "Dir::Cache=$cache/apt" -o "Dir::Cache::archives=$home/archives" \
    -o Debug::NoLocking=1 -o "APT::Sandbox::User=$(id -un)" "$@" >&2 </dev/null
}

unpack() {
  rm -rf "$home"
  mkdir -p "$cache/lists/partial" "$cache/apt" "$home/archives/partial" "$home/bin"
  if ! { command -v apt-get >/dev/null && private_apt update &&
    private_apt install --yes --download-only --reinstall --no-install-recommends "${packages[@]}"; }; then
    if [ -n "$substitute" ] && command -v "$substitute"; then exit 0; fi
    echo "The tests need $program, and apt-get could not download it. Install ${packages[*]} and run again." >&2
    exit 2
  fi
  for package in "$home"/archives/*.deb; do dpkg-deb --extract "$package" "$home/root"; done
  rm -r "$home/archives"
  # The launcher finds its files relative to itself, so the cache can be moved.
  cat >"$home/bin/$program" <<LAUNCHER
#!/bin/sh
root=\$(cd "\$(dirname "\$0")/../root" && pwd)
for folder in "\$root"/usr/lib/*-linux-* "\$root"/usr/lib/*-linux-*/pulseaudio "\$root"/lib/*-linux-* \\
  "\$root"/usr/lib/syslog-ng; do
  [ -d "\$folder" ] && export LD_LIBRARY_PATH="\$folder\${LD_LIBRARY_PATH:+:\$LD_LIBRARY_PATH}"
  [ -d "\$folder/rsyslog" ] && export RSYSLOG_MODDIR="\$folder/rsyslog/"
done
for modules in "\$root"/usr/lib/syslog-ng/*/; do
  [ -d "\$modules" ] && set -- --module-path "\$modules" "\$@"
done
exec "\$root/$binary" "\$@"
LAUNCHER
  chmod +x "$home/bin/$program"
  # The tests expect the server next to promtool.
  if [ "$program" = promtool ]; then ln -s ../root/usr/bin/prometheus "$home/bin/prometheus"; fi
}

once "$home" "$cache/.lock" unpack
echo "$home/bin/$program"

#!/usr/bin/env bash
# rsyslog.sh   prints the path of rsyslogd, after installing it with its Kafka output module if it is missing
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/lib.sh
. scripts/lib.sh

PATH=$PATH:/usr/sbin
need rsyslogd rsyslog rsyslog-kafka
if ! compgen -G '/usr/lib*/rsyslog/omkafka.so' >/dev/null && ! compgen -G '/usr/lib/*/rsyslog/omkafka.so' >/dev/null; then
  install_packages rsyslog-kafka || { echo "rsyslog's omkafka module is missing: install rsyslog-kafka" >&2 && exit 2; }
fi
command -v rsyslogd

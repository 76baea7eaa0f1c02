# shellcheck shell=bash disable=SC2034,SC2154
# The image that the Dockerfile built, with the commands of the README's quick start. run.sh sources this file and defines its
# variables.

tools=$(scripts/install/kafka-distribution.sh "${kafka_image#*:}")/bin

# readme_command TEXT   prints the README's command that contains the text, with this broker's address.
readme_command() { sed -z "s/\\\\\n//g; s/localhost:9092/$host:9092/g" README.md | grep -F "$1"; }

read -ra words < <(readme_command 'docker run ')
engine run -d --name quick-start --cgroup-parent "/$cgroup" "${words[@]:2}" >/dev/null
eventually "the image's health check passes" is_healthy quick-start
[[ $(engine exec quick-start /sizegate --version) == "sizegate $version "* ]] || fail "the image is not sizegate $version"
if get "$host:9644/livez" 2>/dev/null; then fail "the quick start listens on all interfaces"; fi
PATH=$tools:$PATH bash -c "$(readme_command kafka-topics.sh)"
if PATH=$tools:$PATH bash -c "$(readme_command kafka-console-producer.sh)" >"$work/producer.log" 2>&1; then
  fail "the console producer reported success"
fi
grep -m 1 'sizegate refused quickstart-0' "$work/producer.log" || fail "no refusal was shown: $(cat "$work/producer.log")"
expect_page
engine cp quick-start:/licenses/THIRD-PARTY-NOTICES.gz "$work"
zgrep -q 'package_name: tokio$' "$work/THIRD-PARTY-NOTICES.gz" || fail "the image lacks its licence notices"
engine rm -f quick-start >/dev/null
echo "dockerfile: it builds, and the README's commands show a refusal."

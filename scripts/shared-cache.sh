#!/usr/bin/env bash
# shared-cache.sh COMMAND   links .cache and target to the machine's cache of downloads and compiled dependencies.
#
#   share     links this checkout permanently, so that its builds fill the cache (`make share-cache`)
#   borrow    links the folders that this checkout lacks, for one run of .ci/run
#   release   removes those links, unless this checkout shares the cache
set -euo pipefail
cd "$(dirname "$0")/.."

shared=${XDG_CACHE_HOME:-$HOME/.cache}/sizegate-ci
# Cargo records a generated source file relative to the target folder only if the file is really inside it. With a link further
# down, it would record the checkout's path, and compile serde and most other dependencies again once that checkout is gone.
folders=(.cache target)
sharing_checkout=$(cat "$shared/checkout" 2>/dev/null || true)

is_linked() { [ "$(readlink "$1/$2")" = "$shared/$2" ]; }
size_kib() { du -sk "$1" | cut -f 1; }

# Cargo compares file times, so it could take the crates that another checkout has built for those of this one.
invalidate_own_crates() {
  rm -rf "$shared"/target/debug/build/{sizegate,sizegate-*,loopback} "$shared"/{target,.cache/rskafka}/debug/build/compatibility-rskafka
}

share() {
  local folder
  if [ -n "$sharing_checkout" ] && ! [ "$sharing_checkout" -ef . ] && is_linked "$sharing_checkout" target; then
    echo "Only one checkout can share the cache, and $sharing_checkout already does. Remove its link target, and run again." >&2
    exit 2
  fi
  for folder in "${folders[@]}"; do
    if is_linked . "$folder"; then continue; fi
    # Two builds cannot be merged, because a compiled crate fits only the dependencies that it was compiled with.
    if [ -d "$folder" ] && [ ! -L "$folder" ] && [ "$(size_kib "$folder")" -gt "$(size_kib "$shared/$folder")" ]; then
      rm -rf "${shared:?}/$folder"
      mv "$folder" "$shared/$folder"
    else
      rm -rf "$folder"
      invalidate_own_crates
    fi
    ln -s "$shared/$folder" "$folder"
  done
  pwd >"$shared/checkout"
  echo "This checkout and .ci/run now share the downloads and compiled dependencies in $shared."
}

borrow() {
  local folder
  for folder in "${folders[@]}"; do
    if [ -e "$folder" ]; then continue; fi
    ln -sfn "$shared/$folder" "$folder"
    invalidate_own_crates
  done
}

release() {
  local folder
  if [ "$sharing_checkout" -ef . ]; then return 0; fi
  for folder in "${folders[@]}"; do
    if is_linked . "$folder"; then rm "$folder" && invalidate_own_crates; fi
  done
}

case $#:${1:-} in
  1:share | 1:borrow | 1:release) mkdir -p "${folders[@]/#/$shared/}" ;;
  *) sed -n '2,6s/^# \?//p' scripts/shared-cache.sh >&2 && exit 64 ;;
esac
case $1 in
  share) share ;;
  borrow) borrow ;;
  release) release ;;
esac

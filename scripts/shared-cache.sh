#!/usr/bin/env bash
# shared-cache.sh COMMAND   links .cache and target/debug to the machine's cache of downloads and compiled dependencies.
#
#   share     links this checkout permanently, so that its builds fill the cache (`make share-cache`)
#   borrow    links the folders that this checkout lacks, for one run of .ci/run
#   release   removes the links that `borrow` made
set -euo pipefail
cd "$(dirname "$0")/.."

shared=${XDG_CACHE_HOME:-$HOME/.cache}/sizegate-ci
folders=(.cache target/debug)
borrowed=target/borrowed-folders

is_linked() { [ "$(readlink "$1/$2")" = "$shared/$2" ]; }
size_kib() { du -sk "$1" | cut -f 1; }

# Cargo compares file times, so it could take the crates that another checkout has built for those of this one.
invalidate_own_crates() {
  rm -rf "$shared"/target/debug/.fingerprint/{sizegate,loopback}-* "$shared"/.cache/rskafka/debug/.fingerprint/compatibility-rskafka-*
}

share() {
  local other folder
  other=$(cat "$shared/checkout" 2>/dev/null || true)
  if [ -n "$other" ] && ! [ "$other" -ef . ] && is_linked "$other" target/debug; then
    echo "Only one checkout can share the cache, and $other already does. Remove its link target/debug, and run again." >&2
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
    echo "$folder" >>$borrowed
  done
  if [ -e $borrowed ]; then invalidate_own_crates; fi
}

release() {
  [ -e $borrowed ] || return 0
  invalidate_own_crates
  sort -u $borrowed | xargs rm -f $borrowed
}

case $#:${1:-} in
  1:share | 1:borrow | 1:release) mkdir -p "${folders[@]/#/$shared/}" target ;;
  *) sed -n '2,6s/^# \?//p' scripts/shared-cache.sh >&2 && exit 64 ;;
esac
case $1 in
  share) share ;;
  borrow) borrow ;;
  release) release ;;
esac

# shellcheck shell=bash
# Installs pinned programs into .cache/tools. Source this file from the repository's root, after lib.sh.

# use_conda PACKAGE VERSION   puts conda-forge's build of the package first on the PATH. Fails without micromamba.
use_conda() {
  local root=$PWD/.cache/tools/$1-$2
  if [ ! -f "$root/.complete" ]; then
    command -v micromamba >/dev/null || return 1
    echo "installing $1 $2 from conda-forge" >&2
    rm -rf "$root"
    micromamba create --yes --quiet --prefix "$root" --channel conda-forge "$1==$2" >&2 </dev/null || return 1
    touch "$root/.complete"
  fi
  PATH=$root/bin:$PATH
}

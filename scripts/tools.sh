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

# need_helm   puts Helm on the PATH: conda-forge's build, an installed one, or one that Go builds in a few minutes.
need_helm() {
  use_conda kubernetes-helm "${HELM_VERSION:-4.2.0}" && return
  PATH=$PATH:$PWD/.cache/tools/helm
  command -v helm >/dev/null && return
  need go golang-go
  GOBIN=$PWD/.cache/tools/helm go install helm.sh/helm/v3/cmd/helm@v3.22.0 >&2
}

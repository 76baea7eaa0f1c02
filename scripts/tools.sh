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
  need_go
  GOBIN=$PWD/.cache/tools/helm go install helm.sh/helm/v3/cmd/helm@v3.22.0 >&2
}

# cargo_tool NAME VERSION   prints the path of that program in .cache/tools: conda-forge's build, or else one that Cargo builds.
cargo_tool() {
  local root=$PWD/.cache/tools/$1-$2
  if [ ! -x "$root/bin/$1" ] && command -v micromamba >/dev/null; then
    micromamba create --yes --quiet --prefix "$root" --channel conda-forge "$1==$2" >&2 </dev/null || rm -rf "$root"
  fi
  if [ ! -x "$root/bin/$1" ]; then
    echo "building $1 $2" >&2
    # They run for a second: building them as for a release would take minutes to save none.
    CARGO_PROFILE_DEV_OPT_LEVEL=0 CARGO_PROFILE_DEV_DEBUG=0 CARGO_INCREMENTAL=0 \
      cargo install --debug --quiet --locked --root "$root" --version "$2" "$1" >&2 </dev/null
  fi
  echo "$root/bin/$1"
}

cargo_deny() { cargo_tool cargo-deny 0.19.0; }

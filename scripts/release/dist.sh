#!/usr/bin/env bash
# dist.sh   builds the release files for this machine's architecture into dist/
#
#   sizegate-VERSION-linux-ARCH.tar.gz    the static binary, man pages, completions and units, to unpack in /usr/local
#   sizegate_VERSION_ARCH.deb             the same files under /usr, and a default configuration
#   sizegate-VERSION-linux-ARCH.oci.tar   the container image
#   sizegate-VERSION.tgz                  the Helm chart
#   SHA256SUMS
#
# All of them contain the same binary. Environment:
#
#   SIZEGATE_BIN       a static binary to package instead of building one
#   SIZEGATE_PROFILE   the Cargo profile (default: dist)
#   IMAGE_REPOSITORY   the default of image.repository in the packaged chart (default: sizegate)
#   DEB_MAINTAINER     the Maintainer field of the package
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/lib.sh
. scripts/lib.sh
# shellcheck source=scripts/tools.sh
. scripts/tools.sh
umask 022

fail() { echo "dist: $*" >&2 && exit 1; }

# Check for the tools first, because the build takes minutes.
[ "$(uname -s)" = Linux ] || fail "the release files can only be built on Linux"
need dpkg-deb dpkg
need strip binutils
need buildah buildah
need_python
need_helm

version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
case $(uname -m) in
  x86_64) arch=amd64 ;;
  aarch64) arch=arm64 ;;
  *) fail "unsupported architecture: $(uname -m)" ;;
esac
name=sizegate-$version-linux-$arch
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}
export SOURCE_DATE_EPOCH

binary=${SIZEGATE_BIN:-$(scripts/release/static-binary.sh)}
[[ $("$binary" --version) == "sizegate $version "* ]] || fail "$binary is not sizegate $version"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
out=$work/dist
prefix=$work/$name
sizegate=$prefix/bin/sizegate

# check_links DIRECTORY   fails if a document links to a file that is not in the package.
check_links() {
  local file link dead=()
  while IFS=: read -r file link; do
    [ -e "$(dirname "$file")/$link" ] || dead+=("${file#"$1"/} $link")
  done < <(grep -rHoP --include='*.md' '\]\(\K(?!\w+:)[^)#]+' "$1")
  [ ${#dead[@]} = 0 ] || fail "dead links: ${dead[*]}"
}

# Lays out the files that the tarball and the package share.
stage_files() {
  local doc=$prefix/share/doc/sizegate
  install -D -s "$binary" "$sizegate"
  install -D -m 644 -t "$prefix/lib/systemd/system" deploy/systemd/*.{service,timer}
  "$sizegate" man-pages "$prefix/share/man/man1"
  gzip -9n "$prefix"/share/man/man1/*.1
  mkdir -p "$doc" "$prefix"/share/{bash-completion/completions,zsh/site-functions,fish/vendor_completions.d}
  "$sizegate" completions bash >"$prefix/share/bash-completion/completions/sizegate"
  "$sizegate" completions zsh >"$prefix/share/zsh/site-functions/_sizegate"
  "$sizegate" completions fish >"$prefix/share/fish/vendor_completions.d/sizegate.fish"
  xargs cp -RL --parents -t "$doc" <scripts/release/documents.txt
  scripts/release/notices.sh "$doc/THIRD-PARTY-NOTICES"
  check_links "$doc"
  chmod -R u=rwX,go=rX "$prefix"
}

build_tarball() {
  tar -C "$work" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" -c "$name" |
    gzip -n >"$out/$name.tar.gz"
}

build_deb() {
  local root=$work/deb doc=$work/deb/usr/share/doc/sizegate script
  local maintainer=${DEB_MAINTAINER:-The sizegate authors <maintainers@sizegate.invalid>}
  mkdir -p "$root/DEBIAN"
  cp -R "$prefix" "$root/usr"
  sed -i 's|/usr/local/|/usr/|g' "$root"/usr/lib/systemd/system/*
  mv "$root/usr/share/zsh/site-functions" "$root/usr/share/zsh/vendor-completions"
  install -m 644 deploy/deb/copyright "$doc"
  install -D -m 644 deploy/deb/lintian-overrides "$root/usr/share/lintian/overrides/sizegate"
  printf 'sizegate (%s) unstable; urgency=medium\n\n  * See CHANGELOG.md.\n\n -- %s  %s\n' \
    "$version" "$maintainer" "$(date -Ru -d "@$SOURCE_DATE_EPOCH")" | gzip -9n >"$doc/changelog.gz"
  install -D -m 644 deploy/systemd/sizegate.yaml "$root/etc/sizegate/sizegate.yaml"
  echo /etc/sizegate/sizegate.yaml >"$root/DEBIAN/conffiles"
  for script in postinst prerm postrm; do install -m 755 "deploy/deb/sizegate.$script" "$root/DEBIAN/$script"; done
  (cd "$root" && find usr -type f -print0 | sort -z | xargs -0 md5sum >DEBIAN/md5sums)
  cat >"$root/DEBIAN/control" <<CONTROL
Package: sizegate
Version: $version
Architecture: $arch
Maintainer: $maintainer
Installed-Size: $(du -sk --apparent-size "$root" | cut -f1)
Recommends: ca-certificates
Section: net
Priority: optional
Description: Kafka proxy that enforces message size policy
 sizegate measures the records that clients produce and refuses those that
 exceed a limit, with an error that explains why. It can also move large
 values to an object store.
CONTROL
  dpkg-deb --root-owner-group -Zxz --build "$root" "$out/sizegate_${version}_$arch.deb" >/dev/null
}

build_chart() {
  cp -R deploy/helm/sizegate "$work/chart"
  sed -i "s|^  repository: sizegate$|  repository: ${IMAGE_REPOSITORY:-sizegate}|" "$work/chart/values.yaml"
  helm package "$work/chart" --destination "$out" >/dev/null
  [ -f "$out/sizegate-$version.tgz" ] || fail "the version in Chart.yaml is not $version"
}

mkdir "$out"
stage_files
scripts/release/image-archive.sh "$sizegate" "$out/$name.oci.tar" "$prefix/share/doc/sizegate/THIRD-PARTY-NOTICES"
build_tarball
build_deb
build_chart
(cd "$out" && sha256sum sizegate* >SHA256SUMS)
rm -rf dist
mv "$out" dist
du -h --apparent-size dist/*

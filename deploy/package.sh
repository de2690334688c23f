#!/usr/bin/env bash
# Builds the Debian package, the tarball and the contents of the container image.
#
#   package.sh [DIR]    writes them to DIR (target/package)
#
# Builds two binaries with the `dist` profile, a static one for the tarball and a dynamic one for the package.
# With MILLSTREAM_BIN, that binary is used for both. Needs Debian's dpkg-dev, debhelper and ca-certificates.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
cd "$here/.."
mkdir -p "${1:-target/package}"
out=$(cd "${1:-target/package}" && pwd)
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -1)
machine=$(uname -m)
# Makes the output reproducible.
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}
export SOURCE_DATE_EPOCH

# lay_out BINARY DIR    Creates the tree that is installed under /usr or /usr/local.
lay_out() {
  local share=$2/share
  rm -rf "$2"
  mkdir -p "$share"/{doc/millstream,bash-completion/completions,fish/vendor_completions.d,zsh/site-functions}
  install -D -s "$1" "$2/bin/millstream"
  install -Dm644 "$here/millstream.service" "$2/lib/systemd/system/millstream.service"
  install -Dm644 "$here/sysusers.conf" "$2/lib/sysusers.d/millstream.conf"
  "$1" man-pages "$share/man/man1"
  "$1" completions bash > "$share/bash-completion/completions/millstream"
  "$1" completions fish > "$share/fish/vendor_completions.d/millstream.fish"
  "$1" completions zsh > "$share/zsh/site-functions/_millstream"
  install -m644 LICENSE "$here/broker.toml" "$share/doc/millstream/"
  cp -r "$here/machines" "$share/doc/millstream/machines"
  install -m644 "$licenses" "$share/doc/millstream/third-party-licenses"
}

# Debian's tools need a directory `debian` in the tree.
debian_package() {
  local work=$out/deb/millstream
  lay_out "$1" "$work"
  cp -r "$here/debian" "$work/debian"
  cp "$here/millstream.service" "$work/debian/millstream.service"
  cp "$here/sysusers.conf" "$work/debian/millstream.sysusers"
  cp "$here/broker.toml" "$work/"
  # Debian ships this license itself, and the configuration belongs under /etc.
  rm "$work/share/doc/millstream/"{LICENSE,broker.toml}
  printf 'millstream (%s) stable; urgency=medium\n\n  * Release %s.\n\n -- %s  %s\n' "$version" "$version" \
    "$(sed -n 's/^Maintainer: //p' "$here/debian/control")" "$(date -u -R -d "@$SOURCE_DATE_EPOCH")" > "$work/debian/changelog"
  (cd "$work" && DEB_BUILD_OPTIONS=noautodbgsym dpkg-buildpackage --build=binary --no-check-builddeps --unsigned-changes --unsigned-buildinfo) > "$out/deb/log" 2>&1 || { tail -20 "$out/deb/log"; return 1; }
  mv "$out/deb/millstream_${version}_"*.deb "$out/"
  rm -rf "$out/deb"
}

tarball() {
  local name=millstream-$version-$machine-linux
  lay_out "$1" "$out/$name"
  tar -C "$out" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" -czf "$out/$name.tar.gz" "$name"
  # The container image is built from the same tree.
  rm -rf "$out/image" && mv "$out/$name" "$out/image"
  mkdir "$out/image/empty"
  # Mozilla's, not this machine's bundle, which may hold private CAs.
  awk 1 /usr/share/ca-certificates/mozilla/*.crt > "$out/image/ca-certificates.crt"
}

licenses=$(mktemp)
trap 'rm -f "$licenses"' EXIT
python3 "$here/licenses.py" > "$licenses"
binary=${MILLSTREAM_BIN:-${CARGO_TARGET_DIR:-target}/dist/millstream}
# Order: both builds write the same file. The static one uses glibc, because the reactor does not build for
# musl.
[ -n "${MILLSTREAM_BIN:-}" ] || cargo rustc --profile dist --locked -p broker --bin millstream -- -C target-feature=+crt-static
tarball "$binary"
[ -n "${MILLSTREAM_BIN:-}" ] || cargo build --profile dist --locked -p broker
debian_package "$binary"
ls "$out"/*.deb "$out"/*.tar.gz

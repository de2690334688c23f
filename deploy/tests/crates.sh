#!/usr/bin/env bash
# Runs `cargo install` from a git URL and from packaged crates, and tests each binary: crates.sh SCRATCH
set -u
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
. "$root/broker/tests/interop/checks.sh"
client=crates scratch=$1
mkdir -p "$scratch/cwd"
export CARGO_TARGET_DIR=$scratch/target

works() { (cd "$scratch/cwd" && MILLSTREAM_BIN=$1/bin/millstream python3 "$here/configs.py"); }

from_git() { cargo install --locked --profile dist --git "file://$root" --root "$scratch/git" broker && works "$scratch/git"; }

# The crates are not published, so each one is patched to find the others.
from_packages() {
  local ours name where=()
  mapfile -t ours < <(sed -n 's/^\([a-z-]*\) = { path = .*version = .*/\1/p' "$root/Cargo.toml")
  # Do not reuse the artifacts that were built from git.
  for name in "${ours[@]}" broker; do rm -rf "$CARGO_TARGET_DIR"/*/.fingerprint/"$name-"*; done
  # A lock file would resolve to unrelated crates of the same names on crates.io.
  (cd "$root" && cargo package --no-verify --exclude-lockfile --allow-dirty "${ours[@]/#/--package=}" --package=broker) || return
  for name in "${ours[@]}" broker; do tar -C "$scratch" -xzf "$scratch/target/package/$name-"*.crate || return; done
  for name in "${ours[@]}"; do where+=(--config "patch.crates-io.$name.path='$(echo "$scratch/$name-"*)'"); done
  (cd "$scratch/cwd" && cargo install "${where[@]}" --path "$(echo "$scratch/broker-"*)" --root "$scratch/packaged") && works "$scratch/packaged"
}

check "cargo install from a git address" from_git
check "cargo install from packaged crates" from_packages
exit $((failed > 0))

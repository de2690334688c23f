#!/usr/bin/env bash
# `cargo install` from a git address and from packaged crates; each binary then does its main job elsewhere.   crates.sh SCRATCH
set -u
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
. "$root/broker/tests/interop/checks.sh"
client=crates scratch=$1
mkdir -p "$scratch/home"
export CARGO_TARGET_DIR=$scratch/target

works() { (cd "$scratch/home" && MILLSTREAM_BIN=$1/bin/millstream python3 "$here/configs.py"); }

from_git() { cargo install --locked --git "file://$root" --root "$scratch/git" broker && works "$scratch/git"; }

# No registry has them, so each is told where the others are.
from_packages() {
  local ours=(protocol storage cluster reactor) name where=()
  # What was built from git must not be taken for it.
  for name in "${ours[@]}" broker; do rm -rf "$CARGO_TARGET_DIR/release/.fingerprint/$name-"*; done
  # A lock file would be made of strangers' crates of the same names.
  (cd "$root" && cargo package --no-verify --exclude-lockfile --allow-dirty "${ours[@]/#/--package=}" --package=broker) || return
  for name in "${ours[@]}" broker; do tar -C "$scratch" -xzf "$scratch/target/package/$name-"*.crate || return; done
  for name in "${ours[@]}"; do where+=(--config "patch.crates-io.$name.path='$(echo "$scratch/$name-"*)'"); done
  (cd "$scratch/home" && cargo install "${where[@]}" --path "$(echo "$scratch/broker-"*)" --root "$scratch/packaged") && works "$scratch/packaged"
}

check "cargo install from a git address" from_git
check "cargo install from packaged crates" from_packages
exit $((failed > 0))

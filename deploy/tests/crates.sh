#!/usr/bin/env bash
# Runs `cargo install` from packaged crates, and tests the binary: crates.sh SCRATCH
set -u
. "$(dirname "$0")/common.sh"
client=crates scratch=$1
mkdir -p "$scratch/cwd"
export CARGO_TARGET_DIR=$scratch/target

# The crates are not published, so each one is patched to find the others.
from_packages() {
  local ours name where=()
  mapfile -t ours < <(sed -n 's/^\([a-z-]*\) = { path = .*version = .*/\1/p' "$root/Cargo.toml")
  # A lock file would resolve to unrelated crates of the same names on crates.io.
  (cd "$root" && cargo package --no-verify --exclude-lockfile --allow-dirty "${ours[@]/#/--package=}" --package=broker) || return
  for name in "${ours[@]}" broker; do tar -C "$scratch" -xzf "$scratch/target/package/$name-"[0-9]*.crate || return; done
  for name in "${ours[@]}"; do where+=(--config "patch.crates-io.$name.path='$(echo "$scratch/$name-"[0-9]*)'"); done
  (cd "$scratch/cwd" && cargo install "${where[@]}" --path "$(echo "$scratch/broker-"*)" --root "$scratch/packaged") && serves_records "$scratch/packaged/bin/millstream"
}

check "cargo install from packaged crates" from_packages
exit $((failed > 0))

#!/usr/bin/env bash
# Runs the manual's `cargo install` lines, and then the tutorial with each binary: install.sh SCRATCH
#
#  INSTALL_PROFILE     replaces the `dist` profile; `dev` or `release` is quicker
#  INSTALL_TARGET_DIR  where the builds are kept, and reused from (the checkout's target)
#
# The git URL installs the last commit, without uncommitted changes.
set -u
. "$(dirname "$0")/common.sh"
client=install scratch=$1
mkdir -p "$scratch"
export CARGO_TARGET_DIR=${INSTALL_TARGET_DIR:-$root/target}

# installs OPTION
installs() {
  local line
  line=$(manual_line install "cargo install .* --$1 ") || return
  line=${line/--profile dist/--profile ${INSTALL_PROFILE:-dist}}
  (cd "$root" && CARGO_INSTALL_ROOT=$scratch/$1 bash -c "$line") &&
    runs_tutorial "$scratch/$1/bin/millstream" "$root/docs/start.md"
}

# The path is last, so that the binary left in the target directory is the checkout's.
check "cargo install from a git URL" installs git
check "cargo install from a path" installs path
exit $((failed > 0))

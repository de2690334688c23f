#!/usr/bin/env bash
# Tests the web console in headless Chromium, against real brokers.
#
#   run.sh [CASE ...]      the cases are the files in cases/, without .js
#
# MILLSTREAM_BIN   the binary to test
# UPDATE_DOCS=1    also write the screenshots in docs/images/console; waits some minutes for the charts to fill
# REQUIRE=1        fail instead of skipping if Chromium or Node is missing
# FIRST_PORT       the brokers listen on free ports from this one upward
# INTEROP_CACHE    where the npm packages are kept between runs (target/interop)
#
# Writes screenshots to target/console. Prints one line per check, and `N passed, M failed` at the end.
set -u
here=$(cd "$(dirname "$0")" && pwd)
cache=${INTEROP_CACHE:-$here/../../../target/interop}/console
: "${MILLSTREAM_BIN:?names the binary to test}"

unavailable() {
  if [ "${REQUIRE:-}" = 1 ]; then printf 'FAIL console: %s\n0 passed, 1 failed\n' "$1" && exit 1; fi
  printf 'skip console: %s\n0 passed, 0 failed\n' "$1" && exit 0
}

# Runs the browser, because Chromium's snap package installs a command that does not start in a container.
find_browser() {
  local name
  for name in chromium chromium-browser google-chrome{,-stable}; do
    "$name" --version > /dev/null 2>&1 && command -v "$name" && return
  done
}

install_packages() {
  cmp -s "$here/package-lock.json" "$cache/installed" && return
  mkdir -p "$cache" && cp "$here/package.json" "$here/package-lock.json" "$cache/" &&
    (cd "$cache" && npm ci --ignore-scripts --no-fund --no-audit) &&
    cp "$here/package-lock.json" "$cache/installed"
}

browser=$(find_browser) || unavailable "no Chromium on PATH"
command -v npm > /dev/null || unavailable "no npm"
output=$(install_packages 2>&1) || unavailable "npm failed: $(tail -3 <<< "$output" | tr '\n' ' ')"
export NODE_PATH=$cache/node_modules CHROMIUM=$browser KAFKAJS_NO_PARTITIONER_WARNING=1
exec node "$here/main.js" "$@"

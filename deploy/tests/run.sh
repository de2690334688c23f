#!/usr/bin/env bash
# Tests the files under deploy/ the way users use them.
#
#   run.sh [NAME ...]    the checks are listed below
#   run.sh --install [NAME ...]    only installs their tools
#
#  MILLSTREAM_BIN  the binary to install (target/release/millstream)
#  BENCH_BIN       the millstream-bench to install (the one beside MILLSTREAM_BIN)
#  REQUIRE=1       a check that cannot run fails instead of being skipped
#  DEPLOY_CACHE    where tools, and what the examples download and build, are kept between runs (target/deploy)
#
# `install` and `crates` compile the broker, so they run only when named. Prints one line per check, and
# `N passed, M failed` at the end.
set -u
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
cache=${DEPLOY_CACHE:-$root/target/deploy}
mkdir -p "$cache" && cache=$(cd "$cache" && pwd)
scratch=$(mktemp -d)
trap '"$here/container.sh" clean "$scratch" > /dev/null 2>&1; rm -rf "$scratch"' EXIT
chmod a+rx "$scratch"
export MILLSTREAM_PROFILE= TMPDIR=$scratch PYTHONDONTWRITEBYTECODE=1 MILLSTREAM_BIN=${MILLSTREAM_BIN:-$root/target/release/millstream}
is_install_only=
[ "${1:-}" != --install ] || { is_install_only=1; shift; }
names=("$@")
[ $# -gt 0 ] || names=(configs watchdog monitoring kubernetes compose examples packaging package server-6.1 server-6.12 container)

# Each has_* function installs a tool, or prints why it cannot.
has_packages() {
  local missing=() package
  for package in "$@"; do [ "$(dpkg-query -Wf '${db:Status-Status}' "$package" 2> /dev/null)" = installed ] || missing+=("$package"); done
  [ ${#missing[@]} -gt 0 ] || return 0
  [ "$(id -u)" = 0 ] && command -v apt-get > /dev/null || { echo "not installed, and only root may install them: ${missing[*]}"; return 1; }
  { apt-get update -q; DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends "${missing[@]}"; } > "$scratch/apt" 2>&1 || { tail -3 "$scratch/apt"; return 1; }
}

has_python() {
  cmp -s "$here/requirements.txt" "$cache/python/requirements.txt" && return
  rm -rf "$cache/python"
  { python3 -m venv "$cache/python" && "$cache/python/bin/pip" -q install --disable-pip-version-check -r "$here/requirements.txt"; } > "$scratch/pip" 2>&1 || { tail -3 "$scratch/pip"; return 1; }
  cp "$here/requirements.txt" "$cache/python/"
}

# Only unpacked, because installing the package would start a service.
has_prometheus() {
  [ ! -x "$cache/prometheus/usr/bin/promtool" ] || return 0
  (cd "$scratch" && { apt-get update -q; apt-get download prometheus && dpkg -x prometheus_*.deb "$cache/prometheus"; } > apt 2>&1) || { tail -3 "$scratch/apt"; return 1; }
}

# The parser that docker compose uses.
has_compose() {
  [ ! -x "$cache/cmd" ] || return 0
  GOBIN=$cache go install github.com/compose-spec/compose-go/v2/cmd@v2.18.0 > "$scratch/go" 2>&1 || { tail -3 "$scratch/go"; return 1; }
}

# has_guest KERNEL
has_guest() {
  has_packages qemu-system-x86 mmdebstrap e2fsprogs kmod cpio xz-utils || return
  [ -d "$cache/guest-$1" ] || "$here/guest.sh" build "$cache/guest-$1" "$1" > "$scratch/guest" 2>&1 || { tail -3 "$scratch/guest"; return 1; }
}

# Builds the package and the tarball.
has_built() {
  [ ! -d "$scratch/package" ] || return 0
  has_packages debhelper dpkg-dev || return
  [ -z "$is_install_only" ] || return 0
  # Compressing the large unoptimized binaries would take most of the time.
  DPKG_DEB_COMPRESSOR_TYPE=none "$root/deploy/package.sh" "$scratch/package" > "$scratch/build" 2>&1 || { tail -3 "$scratch/build"; return 1; }
}

needs() {
  case $1 in
    monitoring) has_prometheus ;;
    kubernetes) has_python ;;
    compose) has_compose ;;
    examples) has_packages kcat jq curl openssl ;;
    packaging) has_built ;;
    package) has_guest 6.1 && has_built ;;
    server-*) has_guest "${1#server-}" && has_built ;;
    container) has_packages podman runc iproute2 openssl && has_built ;;
  esac
}

run() {
  case $1 in
    configs | watchdog | examples) python3 "$here/$1.py" ;;
    monitoring) python3 "$here/monitoring.py" "$cache/prometheus/usr/bin" ;;
    kubernetes) "$cache/python/bin/python" "$here/manifests.py" ;;
    compose) python3 "$here/compose.py" "$cache/cmd" ;;
    package) "$here/guest.sh" run "$cache/guest-6.1" installed.sh "$scratch/package" ;;
    server-*) KERNEL_OPTIONS='isolcpus=managed_irq,domain,2-7 nohz_full=2-7' "$here/guest.sh" run "$cache/guest-${1#server-}" server.sh "$scratch/package" ;;
    container) "$here/container.sh" check "$scratch" ;;
    packaging) "$here/packaging.sh" "$scratch" ;;
    install | crates) "$here/$1.sh" "$scratch/$1" ;;
    *) echo "FAIL $1: there is no such check" ;;
  esac
}

if [ -n "$is_install_only" ]; then
  status=0
  for name in "${names[@]}"; do needs "$name" || status=1; done
  exit $status
fi
[ -x "$MILLSTREAM_BIN" ] || { echo "no binary at $MILLSTREAM_BIN: cargo build --release"; exit 2; }
passed=0 failed=0
for name in "${names[@]}"; do
  started=$SECONDS
  if ! why=$(needs "$name" 2>&1); then
    if [ "${REQUIRE:-}" = 1 ]; then failed=$((failed + 1)) word=FAIL; else word=skip; fi
    echo "$word $name: $why"
    continue
  fi
  run "$name" > "$scratch/output" 2> "$scratch/errors"
  status=$?
  [ "${REQUIRE:-}" != 1 ] || sed -i 's/^skip /FAIL skipped /' "$scratch/output"
  grep -E '^(ok|FAIL|skip) ' "$scratch/output"
  passed=$((passed + $(grep -c '^ok ' "$scratch/output")))
  bad=$(grep -c '^FAIL ' "$scratch/output")
  # A script that fails without printing a FAIL line counts as one failure.
  [ "$status" = 0 ] || [ "$bad" != 0 ] || { bad=1; echo "FAIL $name: exit status $status: $(tail -c 600 "$scratch/errors" | tr '\n' ' ')"; }
  failed=$((failed + bad))
  echo "time $name: $((SECONDS - started)) s"
done
echo "$passed passed, $failed failed"
[ "$failed" = 0 ]

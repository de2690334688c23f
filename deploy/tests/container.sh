#!/usr/bin/env bash
# Builds the container image, and runs it with and without io_uring, and in place of apache/kafka.
#
#   container.sh check SCRATCH
#   container.sh clean SCRATCH
set -u
. "$(dirname "$0")/common.sh"
client=container scratch=$2
export BUILDAH_ISOLATION=chroot BUILDAH_LAYERS=false

[ "$1" = check ] || { podman rm --all --force --time 0; exit; }

# The manual's line, in a directory that looks like the checkout.
builds() {
  local line
  mkdir -p "$scratch/checkout/target" && ln -s "$root/deploy" "$scratch/checkout/" &&
    ln -s "$scratch/package" "$scratch/checkout/target/" && line=$(manual_line containers 'podman build') &&
    (cd "$scratch/checkout" && eval "$line") &&
    [ "$(podman inspect -f '{{.User}} {{.Config.Entrypoint}}' millstream)" = '65532:65532 [/usr/bin/millstream]' ]
}

# A dynamically linked binary needs its libraries and the loader's list of them, which an image from scratch lacks.
without_shell() {
  local base=scratch
  if ldd "$MILLSTREAM_BIN" | grep -q '=>'; then
    ldd "$MILLSTREAM_BIN" | grep -o '/[^ ]*' | tar --dereference -cf "$scratch/libraries.tar" /etc/ld.so.cache --files-from=- && podman import -q "$scratch/libraries.tar" base || return
    base=localhost/base
  fi
  podman build --build-arg "BASE=$base" -t minimal -f "$here/../container/Containerfile" "$scratch/package/image" &&
    start minimal "$here/../container/seccomp.json" minimal && ! podman exec minimal /bin/sh -c : && serves minimal ring
}

# start NAME PROFILE [IMAGE]    with the image's own command, on a port that a KAFKA_ variable names
start() {
  port=$(cd "$here" && python3 -c 'from broker import free_port; print(free_port())')
  podman run -d --name "$1" --network=host "${limits[@]}" --read-only --cap-drop=all --security-opt=no-new-privileges \
    --security-opt="seccomp=$2" -e "KAFKA_LISTENERS=PLAINTEXT://127.0.0.1:$port" -e MILLSTREAM_HTTP_LISTEN=127.0.0.1:0 "${3:-millstream}" || return
  for _ in $(seq 100); do podman logs "$1" 2>&1 | grep -q '^Try:' && return; sleep 0.1; done
  podman logs "$1"
  return 1
}

# serves NAME REACTOR
serves() {
  podman logs "$1" 2>&1 | grep "reactor   $2" || { podman logs "$1"; return 1; }
  echo hello | podman exec -i "$1" /usr/bin/millstream produce greetings --bootstrap "127.0.0.1:$port" &&
    [ "$(podman exec "$1" /usr/bin/millstream consume greetings -e --bootstrap "127.0.0.1:$port")" = hello ] &&
    podman stop --time 20 "$1" && [ "$(podman inspect -f '{{.State.ExitCode}}' "$1")" = 0 ]
}

with_io_uring() {
  start ring "$here/../container/seccomp.json" &&
    podman exec ring sh -c "nc -z 127.0.0.1 $port && kafka-topics.sh --bootstrap-server 127.0.0.1:$port --list" &&
    serves ring ring
}

without_io_uring() {
  python3 -c 'import json, sys; profile = json.load(sys.stdin); del profile["syscalls"][0]; json.dump(profile, sys.stdout)' < "$here/../container/seccomp.json" > "$scratch/seccomp.json"
  start portable "$scratch/seccomp.json" && serves portable portable
}

has_ca_certificates() { podman cp ring:/etc/ssl/certs/ca-certificates.crt "$scratch/ca.crt" && grep -q 'BEGIN CERTIFICATE' "$scratch/ca.crt"; }

has_licenses() {
  podman run --rm --network=none "${limits[@]}" millstream sh -exc 'cd /usr/share
    for name in bash coreutils libc6; do grep "^$name " doc/millstream/shell-packages; done
    for name in ca-certificates $(cut -d " " -f1 doc/millstream/shell-packages); do
      test -s doc/$name/copyright
    done
    test -s common-licenses/GPL-3'
}

check "the image is built, and does not run as root" builds
why=$(podman run --rm --network=host "${limits[@]}" millstream --version 2>&1) || { echo "skip $client: no container runs here: $(tail -1 <<< "$why")"; exit $((failed > 0)); }
check "it serves records on io_uring, with the shipped seccomp profile" with_io_uring
check "it has the benchmark harness" podman run --rm --network=none "${limits[@]}" millstream millstream-bench workloads
check "it has the certificates of public CAs" has_ca_certificates
check "it has the licenses of its shell, and names the sources" has_licenses
check "it serves records where io_uring is forbidden" without_io_uring
check "the variant without a shell serves records" without_shell
unshare --net "$here/drop_in.sh" "$scratch" || failed=1
exit $((failed > 0))

# Sourced by the suites that are shell scripts.
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
root=$(cd "$here/../.." && pwd)
. "$root/broker/tests/interop/checks.sh"

# manual_line PAGE TEXT    prints the one line of that page in docs/operate that starts with this text
manual_line() {
  local page=$root/docs/operate/$1.md
  [ "$(grep -c "^$2" "$page")" = 1 ] && grep "^$2" "$page"
}

# Starts a broker from this binary outside the checkout, and produces and consumes with it.
serves_records() {
  (cd "$scratch" && MILLSTREAM_BIN=$1 PYTHONPATH=$here python3 -c '
from broker import Broker
with Broker() as broker:
    broker.run("produce", "greetings", stdin="hello\n")
    assert broker.run("consume", "greetings", "-e") == "hello\n"
    assert broker.stop() == 0, broker.output()')
}

# runs_tutorial BINARY PAGE    The commands run in a scratch directory, outside the checkout.
runs_tutorial() { serves_records "$1" && MILLSTREAM_BIN=$1 python3 "$here/examples.py" "$2"; }

# Images and containers are stored in the scratch directory. Uses runc, because crun needs cgroups v2.
podman() {
  command podman --runtime=runc --root "$scratch/podman/root" --runroot "$scratch/podman/run" \
    --storage-driver=vfs --cgroup-manager=cgroupfs --events-backend=none "$@"
}
# podman's default limits cannot be set where root lacks some capabilities.
limits=(--ulimit=nofile=4096:4096 --ulimit=nproc=4096:4096)

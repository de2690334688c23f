#!/usr/bin/env bash
# Runs a local test cluster. Ctrl-C stops it, and the next start reuses its data.
#
#   deploy/cluster.sh [DIR [BROKERS]]    by default ./millstream-cluster and 3
#
# Brokers listen on 127.0.0.1:19092, 29092, 39092 and so on. Nodes 1 to 3 are also the controllers, on 19093,
# 29093 and 39093. MILLSTREAM_BIN is the binary, by default a release build of this checkout.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
dir=${1:-millstream-cluster} brokers=${2:-3}
[[ $brokers = [1-5] ]] || { echo "cluster.sh: BROKERS must be from 1 to 5, not $brokers" >&2; exit 2; }
mkdir -p "$dir" && dir=$(cd "$dir" && pwd)
if [ -z "${MILLSTREAM_BIN:-}" ]; then
  (cd "$root" && cargo build --release --locked -p broker)
  MILLSTREAM_BIN=${CARGO_TARGET_DIR:-$root/target}/release/millstream
fi
millstream=$MILLSTREAM_BIN
unset MILLSTREAM_BIN
replicas=$((brokers < 3 ? brokers : 3))

# The port of each controller. A directory with a node 100 keeps that as its only controller.
controllers=([1]=19093 [2]=29093 [3]=39093)
[ ! -f "$dir/100/meta.properties" ] || controllers=([100]=19093)
mapfile -t nodes < <(printf '%s\n' "${!controllers[@]}" $(seq "$brokers") | sort -nu)
cluster=$(cat "$dir"/*/meta.properties 2> /dev/null | sed -n 's/^cluster.id=//p' | sort -u) || true
is_new=
[ -n "$cluster" ] || is_new=true cluster=$("$millstream" format --random-id)

joined() { local IFS=,; echo "$*"; }

roles_of() { joined $([ "$1" -gt "$brokers" ] || echo broker) ${controllers[$1]:+controller}; }

# properties NODE
properties() {
  local listeners=()
  [ "$1" -gt "$brokers" ] || listeners+=("PLAINTEXT://127.0.0.1:${1}9092")
  [ -z "${controllers[$1]:-}" ] || listeners+=("CONTROLLER://127.0.0.1:${controllers[$1]}")
  cat << PROPERTIES
cluster_id=$cluster
node.id=$1
process.roles=$(roles_of "$1")
listeners=$(joined "${listeners[@]}")
controller.quorum.bootstrap.servers=$(joined "${controllers[@]/#/127.0.0.1:}")
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT
log.dirs=$dir/$1
default.replication.factor=$replicas
min.insync.replicas=$((replicas > 1 ? replicas - 1 : 1))
offsets.topic.replication.factor=$replicas
transaction.state.log.replication.factor=$replicas
transaction.state.log.min.isr=$((replicas > 1 ? replicas - 1 : 1))
PROPERTIES
  # A controller whose directory was deleted replaces its former self among the voters.
  [ -z "${controllers[$1]:-}" ] || echo controller.quorum.auto.join.enable=true
}

# Indexed by node.
pids=()
end() {
  trap '' INT TERM HUP
  # The controllers stop last, because a broker's controlled shutdown needs them.
  for roles in broker broker,controller controller; do
    stopping=()
    for node in "${!pids[@]}"; do
      [ "$(roles_of "$node")" != $roles ] || stopping+=("${pids[node]}")
    done
    [ ${#stopping[@]} = 0 ] || { kill "${stopping[@]}" || true; wait "${stopping[@]}" || true; } 2> /dev/null
  done
}
trap end EXIT
trap 'exit 0' INT TERM HUP

for node in "${nodes[@]}"; do properties "$node" > "$dir/$node.properties"; done
if [ -n "$is_new" ]; then
  voters=()
  for node in "${!controllers[@]}"; do
    voters+=("$node@127.0.0.1:${controllers[node]}:$("$millstream" format --random-id)")
  done
  for node in "${!controllers[@]}"; do
    "$millstream" format --config "$dir/$node.properties" --initial-controllers "$(joined "${voters[@]}")" > /dev/null
  done
fi
for node in "${nodes[@]}"; do
  : > "$dir/$node.log"
  # With setsid, the nodes do not receive Ctrl-C. They would otherwise get a second signal from `end`, which
  # stops a node immediately.
  setsid "$millstream" start --config "$dir/$node.properties" >> "$dir/$node.log" 2>&1 < /dev/null &
  pids[node]=$!
done
for node in "${nodes[@]}"; do
  until grep -q '^  listening' "$dir/$node.log"; do
    for other in "${nodes[@]}"; do
      kill -0 "${pids[other]}" 2> /dev/null || { tail -5 "$dir/$other.log" >&2; exit 1; }
    done
    sleep 0.05
  done
done
echo "$brokers brokers are there, at 127.0.0.1:$(seq -s 9092,127.0.0.1: "$brokers")9092. Their logs and data are in $dir."
echo "Try:  $millstream topic create orders --partitions 6 --bootstrap 127.0.0.1:19092"
echo "      $millstream cluster status --bootstrap 127.0.0.1:19092"
echo "Kill broker $brokers:  kill -9 ${pids[brokers]}"
echo "Restart it:     $millstream start --config $dir/$brokers.properties"
wait
pids=()
echo "all nodes that this script started have exited: see their logs in $dir" >&2
exit 1

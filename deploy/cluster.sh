#!/usr/bin/env bash
# Runs a local test cluster: Millstream brokers with Apache Kafka's controller. Ctrl-C stops it, and the next
# start reuses its data.
#
#   deploy/cluster.sh [DIR [BROKERS]]    by default ./millstream-cluster and 3
#
# Brokers listen on 127.0.0.1:19092, 29092, 39092 and so on, and the controller on 19093. Needs Java 17 and
# Apache Kafka 4.0 or newer, from KAFKA_HOME or downloaded with Maven. MILLSTREAM_BIN is the broker binary, by
# default a release build of this checkout.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
dir=${1:-millstream-cluster} brokers=${2:-3}
mkdir -p "$dir" && dir=$(cd "$dir" && pwd)
if [ -n "${KAFKA_HOME:-}" ]; then jars=$KAFKA_HOME/libs; else jars=$("$root/broker/tests/interop/kafka.sh" jars); fi
if [ -z "${MILLSTREAM_BIN:-}" ]; then
  (cd "$root" && cargo build --release --locked -p broker)
  MILLSTREAM_BIN=${CARGO_TARGET_DIR:-$root/target}/release/millstream
fi
millstream=$MILLSTREAM_BIN
unset MILLSTREAM_BIN
replicas=$((brokers < 3 ? brokers : 3))

kafka=(java -Xmx256m -XX:+UseSerialGC -cp "$jars/*")

# properties NODE ROLE LISTENER
properties() {
  cat << PROPERTIES
node.id=$1
process.roles=$2
listeners=$3
controller.quorum.bootstrap.servers=127.0.0.1:19093
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT
log.dirs=$dir/$1
default.replication.factor=$replicas
min.insync.replicas=$((replicas > 1 ? replicas - 1 : 1))
offsets.topic.replication.factor=$replicas
transaction.state.log.replication.factor=$replicas
transaction.state.log.min.isr=$((replicas > 1 ? replicas - 1 : 1))
PROPERTIES
}

pids=()
end() {
  trap '' INT TERM HUP
  # Stop the brokers first, because their controlled shutdown needs the controller.
  [ ${#pids[@]} -lt 2 ] || kill "${pids[@]:1}" 2> /dev/null || true
  [ ${#pids[@]} -lt 2 ] || wait "${pids[@]:1}" 2> /dev/null || true
  [ ${#pids[@]} = 0 ] || kill "${pids[0]}" 2> /dev/null || true
  wait || true
}
trap end EXIT
trap 'exit 0' INT TERM HUP

properties 100 controller CONTROLLER://127.0.0.1:19093 > "$dir/100.properties"
if [ ! -f "$dir/100/meta.properties" ]; then
  "${kafka[@]}" kafka.tools.StorageTool format --standalone -t "$("${kafka[@]}" kafka.tools.StorageTool random-uuid)" -c "$dir/100.properties" > "$dir/100.log" 2>&1 ||
    { tail -5 "$dir/100.log" >&2; exit 1; }
fi
cluster=$(sed -n 's/^cluster.id=//p' "$dir/100/meta.properties")
# With setsid, the nodes do not receive Ctrl-C. They would otherwise get a second signal from `end`, which
# stops a broker immediately.
setsid "${kafka[@]}" kafka.Kafka "$dir/100.properties" >> "$dir/100.log" 2>&1 < /dev/null &
pids+=($!)
for node in $(seq "$brokers"); do
  properties "$node" broker "PLAINTEXT://127.0.0.1:${node}9092" > "$dir/$node.properties"
  : > "$dir/$node.log"
  setsid "$millstream" start --config "$dir/$node.properties" --set "cluster_id=$cluster" >> "$dir/$node.log" 2>&1 < /dev/null &
  pids+=($!)
done
for node in $(seq "$brokers"); do
  until grep -q '^  listening' "$dir/$node.log"; do
    kill -0 "${pids[$node]}" 2> /dev/null || { tail -5 "$dir/$node.log" >&2; exit 1; }
    kill -0 "${pids[0]}" 2> /dev/null || { tail -5 "$dir/100.log" >&2; exit 1; }
    sleep 0.1
  done
done
echo "$brokers brokers are there, at 127.0.0.1:$(seq -s 9092,127.0.0.1: "$brokers")9092. Their logs and data are in $dir."
echo "Try:  $millstream topic create orders --partitions 6 --bootstrap 127.0.0.1:19092"
echo "      $millstream cluster status --bootstrap 127.0.0.1:19092"
echo "Kill broker $brokers:  kill -9 ${pids[brokers]}"
echo "Restart it:     $millstream start --config $dir/$brokers.properties"
wait "${pids[0]}" || true
echo "the controller has exited: see $dir/100.log" >&2
exit 1

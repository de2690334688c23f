#!/usr/bin/env bash
# Three Millstream brokers beside three of Apache Kafka, each three with a controller of Apache Kafka: the same load on both in turn, replicated three times.
#
#   bench-harness/cluster.sh RESULTS [SCRATCH [compare's arguments ...]]      SCRATCH: on the disk to measure; target/cluster if not said
#
# What is counted are the brokers, not the controllers. Millstream flushes before a record counts, Kafka as by default does not.
# WARM_SECONDS: how long Kafka has the load before anything is measured; 180 if not said. Three JVMs on few CPUs compile for minutes.
# MILLSTREAM_BIN, BENCH_BIN: the release builds of this tree if not said. KAFKA_LIB: jars of Apache Kafka; else they are fetched.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
results=${1:?where results go} scratch=${2:-$root/target/cluster}
shift $(($# > 1 ? 2 : 1))
bench=${BENCH_BIN:-$root/target/release/millstream-bench}
millstream=${MILLSTREAM_BIN:-$root/target/release/millstream}
unset MILLSTREAM_BIN
jars=${KAFKA_LIB:-$("$bench" target get kafka)}
options=(-server -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35 -XX:+ExplicitGCInvokesConcurrent -Djava.awt.headless=true)
mkdir -p "$scratch"
folder=$(mktemp -d "$scratch/cluster.XXXX")
nodes=()
end() {
  trap - EXIT INT TERM
  kill -9 "${nodes[@]}" 2> /dev/null || true
  wait "${nodes[@]}" 2> /dev/null || true
  rm -rf "$folder"
}
trap end EXIT INT TERM

# properties MAKE NODE ROLE PORT CONTROLLER-PORT
properties() {
  local listener=PLAINTEXT
  [ "$3" = broker ] || listener=CONTROLLER
  mkdir -p "$folder/$1-$2"
  cat > "$folder/$1-$2/server.properties" << PROPERTIES
node.id=$2
process.roles=$3
listeners=$listener://127.0.0.1:$4
controller.quorum.bootstrap.servers=127.0.0.1:$5
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT
log.dirs=$folder/$1-$2/data
min.insync.replicas=2
offsets.topic.replication.factor=3
group.initial.rebalance.delay.ms=0
PROPERTIES
}

format() { java -cp "$jars/*" kafka.tools.StorageTool format -t "$2" -c "$folder/$1/server.properties" "${@:3}" > "$folder/$1/format.log"; }

kafka() { java "$1" "${options[@]}" -cp "$jars/*" kafka.Kafka "$folder/$2/server.properties" > "$folder/$2/log" 2>&1 < /dev/null & }

answers() {
  for _ in $(seq 600); do
    if (exec 3<> "/dev/tcp/127.0.0.1/$1") 2> /dev/null; then return; fi
    sleep 0.1
  done
  echo "no broker at port $1: see $folder" >&2
  return 1
}

targets=() port=$((20000 + RANDOM % 20000))
for make in millstream kafka; do
  controller=$port id=$(java -cp "$jars/*" kafka.tools.StorageTool random-uuid)
  properties $make 100 controller "$controller" "$controller"
  format $make-100 "$id" --standalone
  kafka -Xmx256m $make-100
  nodes+=($!)
  pids=
  for node in 1 2 3; do
    properties $make $node broker $((port + node)) "$controller"
    if [ $make = kafka ]; then
      format kafka-$node "$id"
      kafka -Xmx1g kafka-$node
    else
      "$millstream" start --config "$folder/$make-$node/server.properties" --set "cluster_id=$id" > "$folder/$make-$node/log" 2>&1 < /dev/null &
    fi
    nodes+=($!) pids=$pids+$!
  done
  for node in 1 2 3; do answers $((port + node)); done
  if [ $make = kafka ]; then
    # Whether this run would count is of no interest.
    "$bench" run replicated --bootstrap "127.0.0.1:$((port + 1))" --duration "${WARM_SECONDS:-180}s" || true
  fi
  fsync=os
  [ $make = kafka ] || fsync=every-ack
  targets+=(--target "external,label=three-$make,fsync=$fsync,bootstrap=127.0.0.1:$((port + 1)),pid=${pids#+},data=$folder")
  port=$((port + 10))
done
"$bench" compare "${targets[@]}" --workload replicated --output "$results" "$@"

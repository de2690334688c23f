#!/usr/bin/env bash
# Compares three Millstream brokers with three Apache Kafka brokers, at replication factor 3. Each cluster has
# its own Kafka controller, whose resource usage is not counted. Millstream fsyncs before it acknowledges;
# Kafka, as by default, does not.
#
#   bench-harness/cluster.sh RESULTS [SCRATCH [ARGUMENT of compare ...]]
#
#  SCRATCH                    a directory on the disk to measure (target/cluster)
#  WARM_SECONDS               Kafka's warm-up (180), because three JVMs on few CPUs compile for minutes
#  MILLSTREAM_BIN, BENCH_BIN  the binaries, by default those of `cargo build --profile dist`
#  KAFKA_LIB                  a directory with Kafka's jars; otherwise they are downloaded
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
results=${1:?the directory for the results} scratch=${2:-$root/target/cluster}
shift $(($# > 1 ? 2 : 1))
bench=${BENCH_BIN:-$root/target/dist/millstream-bench}
millstream=${MILLSTREAM_BIN:-$root/target/dist/millstream}
unset MILLSTREAM_BIN
jars=${KAFKA_LIB:-$("$bench" target get kafka)}
options=(-server -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35 -XX:+ExplicitGCInvokesConcurrent -Djava.awt.headless=true)
mkdir -p "$scratch"
dir=$(mktemp -d "$scratch/cluster.XXXX")
nodes=()
end() {
  trap - EXIT INT TERM
  kill -9 "${nodes[@]}" 2> /dev/null || true
  wait "${nodes[@]}" 2> /dev/null || true
  rm -rf "$dir"
}
trap end EXIT INT TERM

# properties KIND NODE ROLE PORT CONTROLLER-PORT
properties() {
  local listener=PLAINTEXT
  [ "$3" = broker ] || listener=CONTROLLER
  mkdir -p "$dir/$1-$2"
  cat > "$dir/$1-$2/server.properties" << PROPERTIES
node.id=$2
process.roles=$3
listeners=$listener://127.0.0.1:$4
controller.quorum.bootstrap.servers=127.0.0.1:$5
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT
log.dirs=$dir/$1-$2/data
min.insync.replicas=2
offsets.topic.replication.factor=3
group.initial.rebalance.delay.ms=0
PROPERTIES
}

format() { java -cp "$jars/*" kafka.tools.StorageTool format -t "$2" -c "$dir/$1/server.properties" "${@:3}" > "$dir/$1/format.log"; }

kafka() { java "$1" "${options[@]}" -cp "$jars/*" kafka.Kafka "$dir/$2/server.properties" > "$dir/$2/log" 2>&1 < /dev/null & }

wait_for_port() {
  for _ in $(seq 600); do
    if (exec 3<> "/dev/tcp/127.0.0.1/$1") 2> /dev/null; then return; fi
    sleep 0.1
  done
  echo "no broker at port $1: see $dir" >&2
  return 1
}

profile=$("$millstream" --help | sed -n 's/^Build profile: //p')
targets=() port=$((20000 + RANDOM % 20000))
for kind in millstream kafka; do
  controller=$port id=$(java -cp "$jars/*" kafka.tools.StorageTool random-uuid)
  properties $kind 100 controller "$controller" "$controller"
  format $kind-100 "$id" --standalone
  kafka -Xmx256m $kind-100
  nodes+=($!)
  pids=
  for node in 1 2 3; do
    properties $kind $node broker $((port + node)) "$controller"
    if [ $kind = kafka ]; then
      format kafka-$node "$id"
      kafka -Xmx1g kafka-$node
    else
      "$millstream" start --config "$dir/$kind-$node/server.properties" --set "cluster_id=$id" > "$dir/$kind-$node/log" 2>&1 < /dev/null &
    fi
    nodes+=($!) pids=$pids+$!
  done
  for node in 1 2 3; do wait_for_port $((port + node)); done
  if [ $kind = kafka ]; then
    # A warm-up run, whose validity does not matter.
    "$bench" run replicated --bootstrap "127.0.0.1:$((port + 1))" --duration "${WARM_SECONDS:-180}s" || true
  fi
  fsync=os
  [ $kind = kafka ] || fsync=every-ack${profile:+,profile=$profile}
  targets+=(--target "external,label=three-$kind,fsync=$fsync,bootstrap=127.0.0.1:$((port + 1)),pid=${pids#+},data=$dir")
  port=$((port + 10))
done
"$bench" compare "${targets[@]}" --workload replicated --output "$results" "$@"

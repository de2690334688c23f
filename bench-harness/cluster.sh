#!/usr/bin/env bash
# Compares three Millstream nodes with three Apache Kafka nodes, at replication factor 3. Each node is a broker
# and a controller. Millstream fsyncs before it acknowledges; Kafka, as by default, does not.
#
#   bench-harness/cluster.sh RESULTS [SCRATCH [ARGUMENT of compare ...]]
#   bench-harness/cluster.sh --start [SCRATCH]    prints the two clusters' targets, and runs them until it is stopped
#
#  SCRATCH                    a directory on the disk to measure (target/cluster)
#  WARM_SECONDS               Kafka's warm-up (180), because three JVMs on few CPUs compile for minutes
#  MILLSTREAM_BIN, BENCH_BIN  the binaries, by default those of `cargo build --profile dist -p broker -p bench-harness`
#  KAFKA_LIB                  a directory with Kafka's jars; otherwise they are downloaded
#  PORT                       the first of 12 ports on 127.0.0.1; random by default
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
results=${1:?the directory for the results} scratch=${2:-$root/target/cluster}
shift $(($# > 1 ? 2 : 1))
bench=${BENCH_BIN:-$root/target/dist/millstream-bench}
millstream=${MILLSTREAM_BIN:-$root/target/dist/millstream}
unset MILLSTREAM_BIN
jars=${KAFKA_LIB:-$("$bench" target get kafka)}
# The performance options of kafka-run-class.sh.
options=(-server -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35 -XX:+ExplicitGCInvokesConcurrent
  -XX:MaxInlineLevel=15 -Djava.awt.headless=true)
mkdir -p "$scratch"
dir=$(mktemp -d "$scratch/cluster.XXXX")
nodes=()
end() {
  trap '' INT TERM
  kill -9 "${nodes[@]}" 2> /dev/null || true
  wait "${nodes[@]}" 2> /dev/null || true
  rm -rf "$dir"
}
trap end EXIT
trap 'exit 1' INT TERM

# properties KIND NODE
properties() {
  cat << PROPERTIES
node.id=$2
process.roles=broker,controller
listeners=PLAINTEXT://127.0.0.1:$((port + $2 - 1)),CONTROLLER://127.0.0.1:$((port + $2 + 2))
controller.quorum.voters=1@127.0.0.1:$((port + 3)),2@127.0.0.1:$((port + 4)),3@127.0.0.1:$((port + 5))
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT
log.dirs=$dir/$1/$2
default.replication.factor=3
min.insync.replicas=2
offsets.topic.replication.factor=3
group.initial.rebalance.delay.ms=0
log.segment.delete.delay.ms=500
log.initial.task.delay.ms=500
PROPERTIES
}

# run_KIND PROPERTIES    formats a node and becomes its process
run_millstream() {
  "$millstream" format --cluster-id "$id" --config "$1"
  exec "$millstream" start --config "$1"
}

run_kafka() {
  java -XX:TieredStopAtLevel=1 -cp "$jars/*" kafka.tools.StorageTool format --cluster-id="$id" --config "$1"
  exec java -Xmx1g -Xms1g "${options[@]}" -cp "$jars/*" kafka.Kafka "$1"
}

# start KIND FACTS    adds a cluster to `targets`, once it acknowledges a record on three replicas
start() {
  local id node pids='' addresses='' deadline=$((SECONDS + 300))
  id=$("$millstream" format --random-id)
  for node in 1 2 3; do
    properties "$1" $node > "$dir/$1-$node.properties"
    "run_$1" "$dir/$1-$node.properties" > "$dir/$1-$node.log" 2>&1 < /dev/null &
    nodes+=($!) pids=$pids+$! addresses=$addresses+127.0.0.1:$((port + node - 1))
  done
  until "$bench" run replicated-single --bootstrap "127.0.0.1:$port" --warm-up 0s --duration 3s > "$dir/$1-probe.log" 2>&1; do
    if [ $SECONDS -gt $deadline ] || [ "$(jobs -pr | wc -l)" -lt ${#nodes[@]} ]; then
      tail -n 5 "$dir/$1"-*.log >&2
      echo "cluster.sh: the $1 cluster did not start" >&2
      exit 1
    fi
    sleep 0.5
  done
  targets+=("external,label=three-$1,$2,bootstrap=${addresses#+},pid=${pids#+},data=$dir/$1")
  port=$((port + 6))
}

profile=$("$millstream" --help | sed -n 's/^Build profile: //p')
read -r _ version _ < <("$millstream" --version)
kafka_version=$(basename "$jars"/kafka_2.13-*.jar .jar)
targets=() port=${PORT:-$((20000 + RANDOM % 10000))}
start millstream "fsync=every-ack,version=$version${profile:+,profile=$profile}"
start kafka "fsync=os,version=${kafka_version#*-}"
if [ "$results" = --start ]; then
  printf '%s\n' "${targets[@]}"
  wait
else
  "$bench" compare --target "${targets[0]}" --target "${targets[1]},run-in=${WARM_SECONDS:-180}s" --workload replicated \
    --output "$results" "$@"
fi

#!/usr/bin/env bash
# Measures the cost of TLS 1.3 over plaintext, for Millstream and Apache Kafka with the same client.
#
#   bench-harness/tls.sh [SCRATCH [ROUNDS [MIB]]]    by default target/tls, 3 rounds of 2,000 MiB
#
# SCRATCH is a directory on the disk to measure. Each row has the client's throughput in MiB a second, and the
# broker's CPU time per GiB. Client and broker share this host, and both brokers run for all rounds.
#
#  RUN_IN          seconds of the same load that warm up Kafka's JVM (180)
#  MILLSTREAM_BIN  the broker, by default that of `cargo build --profile dist`
#  KAFKA_LIB       a directory with Kafka's jars; otherwise Maven downloads them. Needs Java 25.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
scratch=${1:-$root/target/tls} rounds=${2:-3} mib=${3:-2000}
millstream=${MILLSTREAM_BIN:-$root/target/dist/millstream}
"$millstream" --help | grep '^Build profile: dist$' > /dev/null || echo "warning: $millstream is not a dist build" >&2
unset MILLSTREAM_BIN
jars=$("$root/broker/tests/interop/kafka.sh" jars)
keys=$root/broker/tests/fixtures/tls
mkdir -p "$scratch"
dir=$(mktemp -d "$scratch/tls.XXXX")
declare -A pids=() ports=([millstream]=$((20000 + RANDOM % 10000)))
ports[kafka]=$((ports[millstream] + 3))
end() {
  trap - EXIT INT TERM
  [ ${#pids[@]} = 0 ] || { kill -9 "${pids[@]}" && wait "${pids[@]}"; } 2> /dev/null || true
  rm -rf "$dir"
}
trap end EXIT INT TERM

# start KIND PORT
start() {
  mkdir "$dir/$1"
  cat > "$dir/$1/server.properties" << PROPERTIES
node.id=1
process.roles=broker,controller
listeners=PLAINTEXT://127.0.0.1:$2,SSL://127.0.0.1:$(($2 + 1)),CONTROLLER://127.0.0.1:$(($2 + 2))
advertised.listeners=PLAINTEXT://127.0.0.1:$2,SSL://127.0.0.1:$(($2 + 1))
controller.quorum.bootstrap.servers=127.0.0.1:$(($2 + 2))
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL
log.dirs=$dir/$1/data
ssl.keystore.type=PEM
ssl.keystore.location=$keys/server.pem
num.partitions=4
log.segment.delete.delay.ms=500
offsets.topic.replication.factor=1
group.initial.rebalance.delay.ms=0
PROPERTIES
  if [ "$1" = kafka ]; then
    java -cp "$jars/*" kafka.tools.StorageTool format --standalone -t "$(java -cp "$jars/*" kafka.tools.StorageTool random-uuid)" -c "$dir/$1/server.properties" > "$dir/$1/format.log"
    java -Xmx1g -Xms1g -server -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35 \
      -XX:+ExplicitGCInvokesConcurrent -XX:MaxInlineLevel=15 -Djava.awt.headless=true \
      -cp "$jars/*" kafka.Kafka "$dir/$1/server.properties" > "$dir/$1/log" 2>&1 < /dev/null &
  else
    "$millstream" start --auto-format --config "$dir/$1/server.properties" > "$dir/$1/log" 2>&1 < /dev/null &
  fi
  pids[$1]=$!
  for _ in $(seq 600); do
    if (exec 3<> "/dev/tcp/127.0.0.1/$2") 2> /dev/null; then return; fi
    sleep 0.1
  done
  tail -5 "$dir/$1/log" >&2
  return 1
}

cpu_ms() { awk -v hertz="$(getconf CLK_TCK)" '{print ($14 + $15) * 1000 / hertz}' "/proc/${pids[$1]}/stat"; }

client() { java -Xmx512m -XX:+UseSerialGC -cp "$jars/*" "$@" < /dev/null; }

# load KIND PROTOCOL PORT ROUND
load() {
  local properties=$dir/client.properties topic=$2-$4 before between after written read
  printf '%s\n' "security.protocol=$2" ssl.truststore.type=PEM "ssl.truststore.location=$keys/ca.pem" ssl.enabled.protocols=TLSv1.3 > "$properties"
  before=$(cpu_ms "$1")
  written=$(client org.apache.kafka.tools.ProducerPerformance --topic "$topic" --num-records $((mib * 1024)) --record-size 1024 --throughput -1 --command-config "$properties" \
    --command-property "bootstrap.servers=127.0.0.1:$3" batch.size=262144 linger.ms=5 acks=1 2> "$dir/client.log" | tail -1 | sed 's/.*(\([0-9.]*\) MB.*/\1/')
  between=$(cpu_ms "$1")
  read=$(client org.apache.kafka.tools.ConsumerPerformance --topic "$topic" --num-records $((mib * 1024)) --bootstrap-server "127.0.0.1:$3" --command-config "$properties" --timeout 60000 \
    2> "$dir/client.log" | tail -1 | awk -F', ' '{print $4}')
  after=$(cpu_ms "$1")
  echo "$1 $2 $written $read $before $between $after" | awk -v gib="$mib" '{printf "%-10s  %-9s  %8.0f  %12.2f  %7.0f  %11.2f\n", $1, $2, $3, ($6 - $5) * 1.024 / gib, $4, ($7 - $6) * 1.024 / gib}'
  # Keeps this run's write-back out of the next run.
  "$millstream" topic delete "$topic" --yes --bootstrap "127.0.0.1:${ports[$1]}" > /dev/null
  sleep 1 && sync
}

# run_round KIND ROUND
run_round() {
  load "$1" SSL $((ports[$1] + 1)) "$2"
  load "$1" PLAINTEXT "${ports[$1]}" "$2"
}

for kind in millstream kafka; do start $kind "${ports[$kind]}"; done
until=$((SECONDS + ${RUN_IN:-180}))
while [ $SECONDS -lt $until ]; do run_round kafka "run-in-$SECONDS" > /dev/null; done
echo "target      protocol   written/s  CPU s a GiB   read/s  CPU s a GiB"
for round in $(seq "$rounds"); do
  for kind in millstream kafka; do run_round $kind "$round"; done
done

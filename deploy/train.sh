#!/usr/bin/env bash
# Runs the training load for profile-guided optimization on an instrumented broker. It takes about two minutes.
#
#   train.sh MILLSTREAM BENCH DIR    writes the raw profiles to DIR, which must be on a disk with direct I/O
#
# The compiler optimizes code that this load never runs for size. So it includes replication, TLS, every codec,
# groups, transactions and queues. PORT is the first of 10 ports on 127.0.0.1; random by default.
set -euo pipefail
millstream=$1 bench=$2 dir=$3
keys=$(cd "$(dirname "$0")/../broker/tests/fixtures/tls" && pwd)
port=${PORT:-$((20000 + RANDOM % 10000))}
plaintext=127.0.0.1:$port tls=127.0.0.1:$((port + 3)) single=127.0.0.1:$((port + 9))
timed=(--duration 3s --warm-up 0.5s)
nodes=()
mkdir -p "$dir"
data=$(mktemp -d "$dir/data.XXXX")
export LLVM_PROFILE_FILE=$dir/%p.profraw
trap '{ kill -9 "${nodes[@]}" || true; wait; } 2> /dev/null; rm -rf "$data"' EXIT
trap 'exit 1' INT TERM

fail() {
  tail -n 5 "$data"/*.log >&2
  echo "train.sh: $*" >&2
  exit 1
}

# start NODE CLUSTER_ID
start() {
  cat > "$data/$1.properties" << PROPERTIES
node.id=$1
process.roles=broker,controller
listeners=PLAINTEXT://127.0.0.1:$((port + $1)),SSL://127.0.0.1:$((port + 3 + $1)),CONTROLLER://127.0.0.1:$((port + 6 + $1))
controller.quorum.voters=0@127.0.0.1:$((port + 6)),1@127.0.0.1:$((port + 7)),2@127.0.0.1:$((port + 8))
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL
log.dirs=$data/$1
ssl.keystore.type=PEM
ssl.keystore.location=$keys/server.pem
group.initial.rebalance.delay.ms=0
log.segment.delete.delay.ms=0
cores=2
PROPERTIES
  "$millstream" format --cluster-id "$2" --config "$data/$1.properties" > "$data/$1.log"
  "$millstream" start --config "$data/$1.properties" > "$data/$1.log" 2>&1 < /dev/null &
  nodes+=($!)
}

# load ARGUMENT ...    The instrumented broker is slow, so a run that is invalid as a benchmark is accepted.
load() {
  "$bench" "$@" > "$data/load.log" 2>&1 || grep -q 'is invalid' "$data/load.log" || fail "millstream-bench $* failed"
}

id=$("$millstream" format --random-id)
for node in 0 1 2; do start $node "$id"; done
# The coordinators' benchmarks need a single node.
"$millstream" start --listen "$single" --data-dir "$data/single" --set cores=2 --set group.initial.rebalance.delay.ms=0 \
  > "$data/single.log" 2>&1 < /dev/null &
nodes+=($!)
deadline=$((SECONDS + 120))
until "$millstream" topic create probe --replication-factor 3 --bootstrap "$plaintext" > "$data/load.log" 2>&1; do
  [ $SECONDS -lt $deadline ] || fail "the cluster did not start"
  for node in "${nodes[@]}"; do kill -0 "$node" || fail "a node has exited"; done
  sleep 0.5
done

for workload in replicated replicated-single; do load run $workload -b "$plaintext" "${timed[@]}"; done
for workload in durable-single small-100b; do load run $workload -b "$single" "${timed[@]}"; done
for workload in paced-1k keyed-1k in-groups; do load run $workload -b "$plaintext" --rate 10000 "${timed[@]}"; done
for codec in gzip snappy lz4 zstd; do
  "$bench" workloads mixed | sed "s/^codec = .*/codec = \"$codec\"/" > "$data/mixed.toml"
  load run "$data/mixed.toml" -b "$plaintext" --rate 5000 "${timed[@]}"
done
"$bench" workloads catch-up | sed 's/^backlog_records = .*/backlog_records = 300_000/; /^cold/d' > "$data/catch-up.toml"
load run "$data/catch-up.toml" -b "$plaintext" --rate 5000 "${timed[@]}"
printf '%s\n' security.protocol=SSL "ssl.truststore.location=$keys/ca.pem" > "$data/tls.properties"
load run paced-1k -b "$tls" --command-config "$data/tls.properties" --rate 10000 "${timed[@]}"
for protocol in classic consumer; do load groups commits -b "$single" --protocol $protocol --groups 10 --members 2 "${timed[@]}"; done
load groups rebalance -b "$single" --protocol classic --partitions 1000 --rounds 1
load transactions -b "$single" --consume "${timed[@]}"
load queue --target "external,bootstrap=$single" --rounds 1 --records 100000 --settle 0s --output "$data/queue"

# A broker writes its profile when it exits.
kill "${nodes[@]}"
for node in "${nodes[@]}"; do wait "$node" || fail "a broker did not stop cleanly"; done
nodes=()

#!/usr/bin/env bash
# Replaces each node's disk of deploy/cluster.sh in turn, under exactly-once Kafka Streams. In the end, every
# record is read from a replaced disk, and every voter has one.
#
#   disk_replacement.sh DIR PROGRAM ...
#
# PROGRAM is the command that runs ExactlyOnce, without its arguments. MILLSTREAM_BIN is the broker.
set -u
here=$(cd "$(dirname "$0")" && pwd)
dir=$1 millstream=$MILLSTREAM_BIN bootstrap=127.0.0.1:19092,127.0.0.1:29092,127.0.0.1:39092
shift
mkdir -p "$dir"
"$here/../../../deploy/cluster.sh" "$dir" > "$dir/cluster.log" 2>&1 &
cluster=$! program= replaced=()
unset MILLSTREAM_BIN
trap 'kill $program "${replaced[@]}" $cluster 2> /dev/null; wait' EXIT

# await WHAT COMMAND ...
await() {
  local deadline=$((SECONDS + 90))
  until "${@:2}" > "$dir/last" 2>&1; do
    [ $SECONDS -lt $deadline ] || { echo "FAIL disk-replacement: after 90 s, still waiting for: $1: $(tail -c 400 "$dir/last" | tr '\n' ' ')"; exit 1; }
    sleep 0.5
  done
}

# Streams has deleted records of its repartition topic, so a new replica starts in the middle of the log.
is_purged() {
  "$millstream" topic describe exact-words-repartition --json --bootstrap $bootstrap | grep -qE '"start": ?[1-9]'
}

# votes_with_new_disk NODE
votes_with_new_disk() {
  "$millstream" cluster quorum describe --json --bootstrap $bootstrap | python3 -c '
import json, sys
voters = [it["directory_id"] for it in json.load(sys.stdin)["replicas"] if it["role"] != "observer"]
assert len(voters) == 3 and sys.argv[1] in voters, voters' "$(sed -n 's/^directory.id=//p' "$dir/$1/meta.properties")"
}

is_gone() { ! kill -0 "$1"; }

# On failure, prints what the script and the nodes have logged.
has_started() { grep -q 'brokers are there' "$dir/cluster.log" || { tail -q -n 2 "$dir"/*.log; false; }; }

await "the cluster starts" has_started
"$@" $bootstrap "$dir/over" &
program=$!
await "Streams deletes records" is_purged
cluster_id=$(sed -n 's/^cluster.id=//p' "$dir/1/meta.properties")
for step in 3:KILL 2:TERM 1:TERM; do
  node=${step%:*}
  pid=$(pgrep -f -- "--config $dir/$node.properties")
  kill -"${step#*:}" "$pid"
  await "broker $node stops" is_gone "$pid"
  rm -rf "${dir:?}/$node"
  "$millstream" format "$dir/$node" --cluster-id "$cluster_id" --node-id "$node" > /dev/null || exit 1
  "$millstream" start --config "$dir/$node.properties" > "$dir/$node.log" 2>&1 &
  replaced+=($!)
  await "broker $node starts" grep -q '^  listening' "$dir/$node.log"
  await "all replicas are in sync" "$millstream" cluster status --bootstrap $bootstrap
  await "node $node is a voter again" votes_with_new_disk "$node"
  echo "ok disk-replacement: node $node has fetched its replicas to an empty disk, and votes again"
done
touch "$dir/over"
wait $program

#!/usr/bin/env bash
# Replaces each broker's disk of deploy/cluster.sh in turn, under exactly-once Kafka Streams. In the end,
# every record is read from a replaced disk.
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
trap 'kill $program "${replaced[@]}" 2> /dev/null; wait $program "${replaced[@]}"; kill $cluster; wait' EXIT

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

is_gone() { ! kill -0 "$1"; }

await "the cluster starts" grep -q 'brokers are there' "$dir/cluster.log"
"$@" $bootstrap "$dir/over" &
program=$!
await "Streams deletes records" is_purged
cluster_id=$(sed -n 's/^cluster.id=//p' "$dir/100/meta.properties")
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
  echo "ok disk-replacement: broker $node has fetched its replicas to an empty disk"
done
touch "$dir/over"
wait $program

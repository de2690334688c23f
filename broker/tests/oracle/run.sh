#!/usr/bin/env bash
# Compares a broker's responses with Apache Kafka's.
#
#   run.sh [CASE_PATTERN ...]
#
# BOOTSTRAP  a running broker to test; otherwise MILLSTREAM_BIN is started. With neither, Kafka is compared
#            with Kafka, which validates the suite itself: nothing may differ.
# ORACLE     a running Apache Kafka; otherwise one is started (needs Java, and Maven the first time)
# SERIAL=1   run one broker configuration at a time instead of three
#
# Needs Python 3 and zstd.
# Running brokers must have `no_delays` and `streams_delay`. Cases that need other settings are then left out.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
interop=$here/../interop
scratch=$(mktemp -d)
mkdir "$scratch/ports"
export MILLSTREAM_PROFILE= PORT_CLAIMS=$scratch/ports PYTHONDONTWRITEBYTECODE=1
patterns=("$@")

# Groups rebalance without delay, so that responses do not depend on the timing of requests.
no_delays=(group.initial.rebalance.delay.ms=0 group.consumer.assignment.interval.ms=0)
# Kafka's default, which `--dev` would change on one side only.
streams_delay=group.streams.initial.rebalance.delay.ms=3000

starter=broker.sh
if [ -z "${BOOTSTRAP:-}${MILLSTREAM_BIN:-}" ]; then
  starter=kafka.sh
  export DIFFERENCES=/dev/null
fi

# stop SIGNAL PID_FILE ...
stop() {
  local pid pids
  pids=$(cat "${@:2}" 2> /dev/null) || true
  rm -f "${@:2}"
  for pid in $pids; do kill "-$1" "$pid" 2> /dev/null || true; done
  for pid in $pids; do for _ in $(seq 100); do kill -0 "$pid" 2> /dev/null || break; sleep 0.1; done; done
}
# `timeout` sends SIGTERM twice, and the second must not interrupt the cleanup.
trap 'trap "" TERM; stop KILL "$scratch"/*/*/pid; wait; rm -rf "$scratch"' EXIT
trap 'exit 143' TERM

# start_node SCRIPT ACTION DIR PORT [SETTING ...]
start_node() {
  local pid
  pid=$(nice -n $niceness "$interop/$1" "${@:2}") && echo "$pid" > "$3/pid"
}

# start_brokers DIR SETTINGS    Sets `oracle` and `broker` to the addresses of the two sides.
#
# SETTINGS are key=value words. Two keys are not broker settings: brokers=N makes each side a cluster of N, and
# fill=FILE has that case file write data to Kafka, of which the broker under test starts with a copy.
start_brokers() {
  local dir=$1 settings=("${no_delays[@]}" "$streams_delay") word fill= brokers= port
  oracle=${ORACLE:-} broker=${BOOTSTRAP:-}
  for word in $2; do
    case $word in fill=*) fill=${word#fill=} ;; brokers=*) brokers=${word#brokers=} ;; *) settings+=("$word") ;; esac
  done
  if [ -n "$brokers" ]; then
    oracle=$("$here/cluster.sh" "$dir/oracle" "$brokers" kafka.sh "${settings[@]}") || return
    broker=$("$here/cluster.sh" "$dir/broker" "$brokers" $starter "${settings[@]}") || return
  fi
  if [ -z "$oracle" ]; then
    port=$("$interop/free_port.sh") oracle=127.0.0.1:$port
    start_node kafka.sh start "$dir/oracle" "$port" "${settings[@]}" || return
  fi
  if [ -n "$fill" ]; then
    python3 "$here/compare.py" --fill "$fill" "$oracle" || return
    stop TERM "$dir/oracle/pid"
    mkdir "$dir/broker" && cp -r "$dir/oracle/data" "$dir/broker/data" || return
    start_node kafka.sh resume "$dir/oracle" "$port" || return
    # Kafka has nothing to take over from itself.
    [ $starter = broker.sh ] || broker=$oracle
  fi
  if [ -z "$broker" ]; then
    port=$("$interop/free_port.sh") broker=127.0.0.1:$port
    start_node $starter start "$dir/broker" "$port" "${settings[@]}"
  fi
}

# compare DIR SETTINGS    Runs the cases that need these settings, and stops the brokers.
compare() {
  local file status=0 signal=TERM
  SETTINGS=$2 python3 "$here/compare.py" "$oracle" "$broker" "${patterns[@]}" || status=1
  for file in "$1"/*/pid; do
    [ -f "$file" ] && ! kill -0 "$(cat "$file")" 2> /dev/null || continue
    echo "FAIL a broker died: $(tail -n 5 "${file%/*}/server.log" | tr '\n' ' ')"
    status=1
  done
  # In a controlled shutdown, the brokers of a cluster would wait for their stopped controller.
  [[ $2 != *brokers=* ]] || signal=KILL
  stop $signal "$1"/*/pid
  return $status
}

# Brokers start one configuration at a time, because starting JVMs would starve the running cases. The cases
# mostly wait, so they run in the background.
listing=$(python3 "$here/compare.py" --settings "$@")
[ -n "$listing" ] || { echo "no case matches: $*" >&2; exit 2; }
mapfile -t configurations <<< "$listing"
[ -n "${ORACLE:-}" ] || "$here/../interop/kafka.sh" jars > /dev/null
jobs_max=3 pids=() status=0
[ -z "${SERIAL:-}" ] || jobs_max=1
for configuration in "${configurations[@]}"; do
  read -r name settings <<< "$configuration"
  if [ -n "$settings" ] && [ -n "${ORACLE:-}${BOOTSTRAP:-}" ]; then
    echo "left out: cases for brokers with $settings"
    continue
  fi
  while [ "$(jobs -pr | wc -l)" -ge $jobs_max ]; do sleep 0.2; done
  dir=$scratch/$name started=$SECONDS
  mkdir "$dir"
  # The default cases give Kafka little time to apply a change, so the other brokers yield to theirs.
  niceness=$((${#settings} == 0 ? 0 : 5))
  if ! start_brokers "$dir" "$settings"; then
    echo "FAIL $name: the brokers failed to start"
    stop KILL "$dir"/*/pid
    status=1
    continue
  fi
  (
    result=0
    compare "$dir" "$settings" > "$dir/output" 2>&1 || result=1
    echo "time $name: $((SECONDS - started)) s" >> "$dir/output"
    flock "$scratch/print.lock" tee -a "$scratch/results" < "$dir/output"
    exit $result
  ) &
  pids+=($!)
done
for pid in "${pids[@]}"; do wait "$pid" || status=1; done
touch "$scratch/results"
awk '/^[0-9]+ passed, [0-9]+ failed$/ {good += $1; bad += $3} END {print good + 0 " passed, " bad + 0 " failed"}' "$scratch/results"
exit $status

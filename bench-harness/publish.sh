#!/usr/bin/env bash
# Measures every published figure of Millstream and Apache Kafka. Needs an idle machine and Java.
#
#   bench-harness/publish.sh --quick [RESULTS [SCRATCH]]    with the short suite: about 35 minutes, 10 GiB of disk
#   bench-harness/publish.sh [RESULTS [SCRATCH]]            with the full suite: about four hours, 30 GiB
#
# Finished parts are kept in SCRATCH until all have finished, so after a failure or an interruption the same command
# measures only the others. RESULTS is replaced at the end, if the first three parts have finished. By default it is
# bench-harness/results, in which case their figures in README.md and docs/concepts/results.md are rewritten too.
#
# PARTS                          measure only these, of: one-broker three-brokers failover transactions groups
#                                durable disk recovery
# BENCH_BIN, MILLSTREAM_BIN      prebuilt binaries; by default built with `cargo build --profile dist`
# BUILD                          how the given MILLSTREAM_BIN was built, for the record
# ROUNDS, SECONDS_EACH, WARM_UP  --rounds, --duration and --warm-up, except for failover and recovery
# RUN_IN                         seconds of load that warm up Apache Kafka's JVM: 180; with --quick 90
# CLUSTER_RUN_IN                 the same for its three nodes: 180; with --quick 150
# RECOVERY_GIB                   on disk when a broker is killed: 1
#
# Setting any variable of a line adds a part:
#
# PARTITIONS, PEAK_ROUNDS, LARGE_ROUNDS  "partitions": its --counts, --peak-rounds and --large-rounds
# RATE, PACED_CPUS                       "paced": records a second (10000), and CPUs for brokers and load, as in 0-3,6
# CLUSTER_RATE                           "replicated": records a second with three replicas
set -uo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
short='' cpus='' servers=() nodes=0 millstream='' kafka=''
if [ "${1:-}" = --quick ]; then short=--short; : "${RUN_IN:=90}" "${CLUSTER_RUN_IN:=150}"; shift; fi
if [ $# -gt 2 ] || [[ " $*" = *" -"* ]]; then echo "usage: $0 [--quick] [RESULTS [SCRATCH]]" >&2; exit 2; fi
: "${RUN_IN:=180}" "${CLUSTER_RUN_IN:=180}" "${RECOVERY_GIB:=1}"
results=$(realpath -m "${1:-$root/bench-harness/results}") scratch=$(realpath -m "${2:-$root/target/publish}")
timed=(--rounds "${ROUNDS:-3}" --duration "${SECONDS_EACH:-3}")
# The three brokers' share of the suite's rates. On two CPUs, Kafka's nodes are saturated by 500 small requests a second.
# The suite's limit of 40% of the capacity does not prevent that, because batches are full at the peak.
cluster_percent=5
# In the order of their importance. The failover kills a node, so it is the last part on the clusters.
parts=(one-broker three-brokers ${CLUSTER_RATE:+replicated} failover transactions groups durable disk recovery)
[ -z "${RATE:-}${PACED_CPUS:-}" ] || parts+=(paced)
[ -z "${PARTITIONS:-}${PEAK_ROUNDS:-}${LARGE_ROUNDS:-}" ] || parts+=(partitions)

fail() { echo "publish.sh: $*" >&2; exit 1; }

build() {
  local packages=() built=${CARGO_TARGET_DIR:-$root/target}/dist
  [ -n "${BENCH_BIN:-}" ] || packages+=(-p bench-harness)
  [ -n "${MILLSTREAM_BIN:-}" ] || { packages+=(-p broker); BUILD="cargo build --profile dist"; }
  if [ ${#packages[@]} -gt 0 ]; then (cd "$root" && cargo build --profile dist --locked "${packages[@]}") || exit 1; fi
  BENCH_BIN=$(realpath -e "${BENCH_BIN:-$built/millstream-bench}") || exit 1
  MILLSTREAM_BIN=$(realpath -e "${MILLSTREAM_BIN:-$built/millstream}") || exit 1
  export BENCH_BIN MILLSTREAM_BIN
  "$BENCH_BIN" suite --no-search --help > /dev/null || fail "$BENCH_BIN is too old; build it from this tree"
}

bench() { ${cpus:+taskset --cpu-list "$cpus"} "$BENCH_BIN" "$@" ${cpus:+--cpus "$cpus"} --scratch "$scratch"; }

# suite ARGUMENT ..., compare ARGUMENT ...    succeed if all rounds were run, since an invalid run is a result too
suite() {
  bench suite "$@" $short ${ROUNDS:+--rounds "$ROUNDS"} ${SECONDS_EACH:+--duration "$SECONDS_EACH"} \
    ${WARM_UP:+--warm-up "$WARM_UP"} --output "$part"
  grep -qs '"complete":true' "$part/suite.json"
}

compare() {
  bench compare "$@" --warm-up "${WARM_UP:-2}" --output "$part"
  grep -qs '"complete": true' "$part/comparison.json" && ! grep -q '"file": null' "$part/comparison.json"
}

# serve COMMAND ...    runs it in the background, with its output on the descriptor `printed`
serve() {
  exec {printed}< <(exec "$@")
  servers+=($!)
}

stop_brokers() {
  [ ${#servers[@]} = 0 ] || { kill "${servers[@]}"; wait "${servers[@]}"; } 2> /dev/null
  servers=() nodes=0
}

# use_brokers NODES    sets the targets `millstream` and `kafka`. Consecutive parts share them, and so a warm JVM.
use_brokers() {
  [ "$nodes" != "$1" ] || return 0
  stop_brokers
  nodes=$1
  if [ "$1" = 3 ]; then
    serve "$root/bench-harness/cluster.sh" --start "$scratch"
    read -r -u "$printed" millstream && read -r -u "$printed" kafka || return
    millstream=${millstream/label=three-/label=} kafka=${kafka/label=three-/label=}
  else
    serve "$BENCH_BIN" start millstream --settle 0s --scratch "$scratch" --output logs
    read -r -u "$printed" millstream || return
    serve "$BENCH_BIN" start kafka,fsync=os --settle 0s --scratch "$scratch" --output logs
    read -r -u "$printed" kafka
  fi
}

# field TARGET KEY    prints the key's values, separated by commas
field() { sed -E "s/.*,$2=([^,]*).*/\1/; s/\+/,/g" <<< "$1"; }

# fault KIND NAME SIGNAL DISTANCE    signals the node that is DISTANCE after the active controller, during a run
fault() {
  local file=$part/$2-$1 rate=$((4000 * cluster_percent / 100)) bootstrap leader pid run
  bootstrap=$(field "${!1}" bootstrap)
  "$MILLSTREAM_BIN" cluster status --wait 1m --bootstrap "$bootstrap" > "$file.log" || return
  leader=$("$MILLSTREAM_BIN" cluster quorum describe --json --bootstrap "$bootstrap" | grep -oP '"leader": *\K\d+') || return
  pid=$(field "${!1}" pid | cut -d, -f$(((leader - 1 + $4) % 3 + 1)))
  # The load of the three brokers' `keyed` case. The run lasts until its last record is acknowledged and consumed.
  "$BENCH_BIN" run replicated --bootstrap "$bootstrap" --label "$1" --rate $rate --set topics.partitions=64 \
    --set topics.prime=true --set 'records.keys={kind="uniform",count=1000000}' --set produce.producers=4 \
    --set produce.idempotent=true --set produce.linger_ms=5 --set produce.batch_bytes=16384 \
    --warm-up 2s --duration 5s --outage-timeout 1m --output "$file.json" >> "$file.log" 2>&1 &
  run=$!
  until grep -q '^ *1 s ' "$file.log"; do kill -0 $run && sleep 0.1 || return; done
  kill "-$3" "$pid" || return
  wait $run
  [ "$3" = KILL ] || kill -CONT "$pid"
  echo "$2, $1: $(grep -o 'longest pause.*' "$file.log")"
  grep -q '3 replicas, 3 brokers' "$file.log" && grep -qE '"kind": "valid"|"is_only_late": true' "$file.json"
}

# warm_up SECONDS COMMAND ...
warm_up() { bench "${@:2}" --target "$kafka" --warm-up "$1" --duration 1s --settle 0s --output logs/warm-up.json; }

# in_turns NAME COMMAND ...    gives interleaved rounds to a command that takes only one target
in_turns() {
  local round kind
  for round in $(seq "${ROUNDS:-3}"); do
    for kind in millstream kafka; do
      bench "${@:2}" --target "${!kind}" --warm-up "${WARM_UP:-1}" --duration "${SECONDS_EACH:-3}" --settle 0.5s \
        --output "$part/$1-$round-$kind.json" || return
    done
  done
}

# measure_PART    writes to the directory `part`
measure_one_broker() { suite --target millstream --target "kafka,fsync=os,run-in=${RUN_IN}s"; }

measure_three_brokers() {
  use_brokers 3 && suite --target "$millstream" --target "$kafka,run-in=$CLUSTER_RUN_IN" \
    --only keyless,keyed,lone-record --no-search --scale 1 --rate-percent $cluster_percent --disk-gib 3
}

measure_failover() {
  local step kind
  if [ "$nodes" != 3 ]; then
    use_brokers 3 || return
    "$BENCH_BIN" run replicated --bootstrap "$(field "$kafka" bootstrap)" --warm-up "$CLUSTER_RUN_IN" --duration 1s
  fi
  for step in 'freeze-1 STOP 1' 'freeze-2 STOP 2' 'freeze-controller STOP 0' 'kill-controller KILL 0'; do
    for kind in millstream kafka; do fault $kind $step || return; done
  done
}

measure_transactions() {
  use_brokers 1 && warm_up "$RUN_IN" transactions && in_turns peak transactions && in_turns paced transactions --rate 300
}

measure_groups() {
  local load=(groups commits --groups 50 --members 1 --sets 50)
  use_brokers 1 && warm_up $((RUN_IN / 3)) "${load[@]}" && in_turns commits "${load[@]}"
}

# The suite's `lone-record` case, with each broker at the other's default durability.
measure_durable() {
  use_brokers 1 && compare --workload durable-single --set produce.idempotent=true "${timed[@]}" --settle 0s \
    --target "$millstream,label=millstream-caching,topic.write.caching=true" \
    --target "$kafka,label=kafka-fsync,fsync=every-ack,topic.flush.messages=1,run-in=$((RUN_IN / 6))"
}

# Long enough to include Millstream's second copy of nearly all records.
measure_disk() {
  use_brokers 1 && compare --target "$millstream" --target "$kafka" --workload paced-1k --rate 20000 \
    --set topics.partitions=16 --set produce.linger_ms=5 --set produce.batch_bytes=16384 \
    --rounds 1 --duration "${SECONDS_EACH:-30}"
}

measure_recovery() {
  stop_brokers
  bench recovery --target millstream --target kafka,fsync=os --gib "$RECOVERY_GIB" --rounds 1 --output "$part"
}

measure_replicated() {
  use_brokers 3 && compare --workload replicated --rate "$CLUSTER_RATE" "${timed[@]}" --target "$millstream" \
    --target "$millstream,label=millstream-caching,topic.write.caching=true" --target "$kafka,run-in=$CLUSTER_RUN_IN"
}

measure_paced() {
  stop_brokers
  cpus=${PACED_CPUS:-} compare --target millstream,run-in=1s --target "kafka,fsync=os,run-in=${RUN_IN}s" "${timed[@]}" \
    --workload paced-1k --rate "${RATE:-10000}"
}

measure_partitions() {
  stop_brokers
  bench partitions --target millstream,run-in=1s --target "kafka,fsync=os,run-in=${RUN_IN}s" "${timed[@]}" \
    --warm-up "${WARM_UP:-2}" ${PARTITIONS:+--counts "$PARTITIONS"} --peak-rounds "${PEAK_ROUNDS:-1}" \
    --large-rounds "${LARGE_ROUNDS:-1}" --output "$part"
  grep -qs '"complete": true' "$part/partitions.json"
}

# store PART ...    replaces RESULTS, and leaves this machine's paths out
store() {
  local file text page unused=() reported=()
  [ "$results" != "$(realpath "$root/bench-harness/results")" ] || unused=(--exclude=runs --exclude='report.*' --exclude='*.svg' --exclude='*.md')
  (cd "$results" && rm -rf "${parts[@]}" replicated paced partitions)
  tar --exclude='*.log' --exclude=suite.lock --exclude=finished "${unused[@]}" -cf - doctor.txt build.txt "$@" \
    | tar -C "$results" -xf - && cd "$results" || return
  while read -r file; do
    text=$(< "$file") && text=${text//"$BENCH_BIN"/millstream-bench} && printf '%s\n' "${text//"$scratch"/SCRATCH}" > "$file"
  done < <(find doctor.txt "$@" -type f)
  if [ ${#unused[@]} -gt 0 ]; then
    "$BENCH_BIN" publish --root "$root" && echo "update the other tables of docs/concepts/results.md from the result files"
  else
    for file; do [[ $file =~ failover|transactions ]] || reported+=("$file"); done
    for page in report.html report.md figures.csv; do "$BENCH_BIN" report "${reported[@]}" -o $page || return; done
  fi
}

[ -f "$results/doctor.txt" ] || [ -z "$(ls -A "$results" 2> /dev/null)" ] \
  || fail "$results holds other files than results, which could be replaced; name an empty directory"
for part in ${PARTS:-}; do [[ " ${parts[*]} " = *" $part "* ]] || fail "PARTS: $part is none of: ${parts[*]}"; done
build
"$BENCH_BIN" target get kafka || exit 1
ulimit -Sn "$(ulimit -Hn)"
# Another build must not continue this one's results.
sha256=$(sha256sum < "$MILLSTREAM_BIN" | cut -d' ' -f1)
staging=$scratch/results-${sha256:0:12}$short
mkdir -p "$results" "$staging" && cd "$staging" || exit 1
trap stop_brokers EXIT
trap 'fail "interrupted; the same command continues from $staging"' INT TERM
[ -s doctor.txt ] || "$BENCH_BIN" doctor --data-dir "$scratch" | tee doctor.txt
printf 'built by: %s\nsha256:   %s\n' "${BUILD:-not recorded (prebuilt)}" "$sha256" > build.txt

finished=() missing=() failed=()
for part in "${parts[@]}"; do
  if [ ! -f "$part/finished" ] && [[ " ${PARTS:-$part} " = *" $part "* ]]; then
    echo "== $part, at $((SECONDS / 60)) min $((SECONDS % 60)) s"
    # Only a suite that starts its own brokers can resume.
    [ "$part" = one-broker ] || rm -rf "$part"
    mkdir -p "$part"
    if "measure_${part/-/_}"; then touch "$part/finished"; else echo "== $part failed"; failed+=("$part"); stop_brokers; fi
  fi
  if [ -f "$part/finished" ]; then finished+=("$part"); else missing+=("$part"); fi
done
stop_brokers
echo "== ended at $((SECONDS / 60)) min $((SECONDS % 60)) s"
[[ ${missing[*]} =~ broker|failover ]] || store "${finished[@]}" || fail "failed to publish $staging in $results"
[ ${#failed[@]} = 0 ] || fail "failed: ${failed[*]}; the same command continues from $staging"
[ ${#missing[@]} = 0 ] || { echo "the finished parts are in $staging; to repeat one, delete its directory"; exit; }
# Moved, so that the next call measures again.
rm -rf "$staging.last" && mv "$staging" "$staging.last"
echo "the results are in $results, and the logs in $staging.last"

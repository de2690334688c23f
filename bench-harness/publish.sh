#!/usr/bin/env bash
# Measures every published figure of Millstream and Apache Kafka. Needs an idle machine and Java.
#
#   bench-harness/publish.sh [RESULTS [SCRATCH]]            about 90 minutes on two CPUs, and 10 GiB of disk
#   bench-harness/publish.sh --quick [RESULTS [SCRATCH]]    the same cases with short runs: about 45 minutes
#
# A warm-up can take four times its run-in, so noisy or slowly settling brokers add up to 25 minutes.
#
# Finished parts are kept in SCRATCH until all have finished, so after a failure or an interruption the same command
# measures only the others. RESULTS is replaced at the end, if the first three parts have finished. By default it is
# bench-harness/results, in which case their figures in README.md and docs/concepts/results.md are rewritten too.
#
# PARTS                          measure only these, of: one-broker three-brokers failover. It can also name
#                                transactions, durable or disk, which are cases of one-broker, and groups or recovery
# BENCH_BIN, MILLSTREAM_BIN      prebuilt binaries; by default built with `cargo build --profile dist`
# BUILD                          how the given MILLSTREAM_BIN was built, for the record
# ROUNDS, SECONDS_EACH, WARM_UP  --rounds, --duration and --warm-up, except for failover and recovery
# RUN_IN                         the least seconds of load that warm up Apache Kafka's JVM: 120; with --quick 90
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
short='' cpus='' clusters='' millstream='' kafka='' fault_rounds=5
if [ "${1:-}" = --quick ]; then short=--short fault_rounds=2; : "${RUN_IN:=90}" "${CLUSTER_RUN_IN:=150}"; shift; fi
if [ $# -gt 2 ] || [[ " $*" = *" -"* ]]; then echo "usage: $0 [--quick] [RESULTS [SCRATCH]]" >&2; exit 2; fi
: "${RUN_IN:=120}" "${CLUSTER_RUN_IN:=180}" "${RECOVERY_GIB:=1}"
results=$(realpath -m "${1:-$root/bench-harness/results}") scratch=$(realpath -m "${2:-$root/target/publish}")
timed=(--rounds "${ROUNDS:-3}" --duration "${SECONDS_EACH:-3}")
# In the order of their importance. The failover kills a node, so it is the last part on the clusters.
parts=(one-broker three-brokers ${CLUSTER_RATE:+replicated} failover)
for part in transactions groups durable disk recovery; do [[ " ${PARTS:-} " != *" $part "* ]] || parts+=("$part"); done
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
  "$BENCH_BIN" suite --published --help > /dev/null || fail "$BENCH_BIN is too old; build it from this tree"
}

bench() { ${cpus:+taskset --cpu-list "$cpus"} "$BENCH_BIN" "$@" ${cpus:+--cpus "$cpus"} --scratch "$scratch"; }

# suite ARGUMENT ..., compare ARGUMENT ...    succeed if all rounds were run, since an invalid run is a result too
suite() {
  bench suite --published "$@" $short ${ROUNDS:+--rounds "$ROUNDS"} ${SECONDS_EACH:+--duration "$SECONDS_EACH"} \
    ${WARM_UP:+--warm-up "$WARM_UP"} --output "$part"
  grep -qs '"complete":true' "$part/suite.json"
}

compare() {
  bench compare "$@" --warm-up "${WARM_UP:-2}" --output "$part"
  grep -qs '"complete": true' "$part/comparison.json" && ! grep -q '"file": null' "$part/comparison.json"
}

# use_clusters    sets the targets `millstream` and `kafka`. Consecutive parts share them, and so warm JVMs.
use_clusters() {
  [ -z "$clusters" ] || return 0
  exec {printed}< <(exec "$root/bench-harness/cluster.sh" --start "$scratch")
  clusters=$!
  read -r -u "$printed" millstream && read -r -u "$printed" kafka || return
  millstream=${millstream/label=three-/label=} kafka=${kafka/label=three-/label=}
}

stop_clusters() {
  [ -z "$clusters" ] || { kill $clusters; wait $clusters; } 2> /dev/null
  clusters=''
}

# use_broker KIND TARGET    starts one broker that runs until stop_clusters, and sets the target KIND
use_broker() {
  exec {printed}< <(exec "$BENCH_BIN" start "$2" --settle 0s --scratch "$scratch" --output logs)
  clusters+=" $!"
  read -r -u "$printed" "$1"
}

# field TARGET KEY    prints the key's values, separated by commas
field() { sed -E "s/.*,$2=([^,]*).*/\1/; s/\+/,/g" <<< "$1"; }

# fault KIND NAME SIGNAL DISTANCE    signals the node that is DISTANCE after the active controller, during a run
fault() {
  local file=$part/$2-$1 bootstrap leader pid run
  bootstrap=$(field "${!1}" bootstrap)
  "$MILLSTREAM_BIN" cluster status --wait 1m --bootstrap "$bootstrap" > "$file.log" || return
  leader=$("$MILLSTREAM_BIN" cluster quorum describe --json --bootstrap "$bootstrap" | grep -oP '"leader": *\K\d+') || return
  pid=$(field "${!1}" pid | cut -d, -f$(((leader - 1 + $4) % 3 + 1)))
  # The load of the three brokers' `keyless` case. The run lasts until its last record is acknowledged and consumed.
  "$BENCH_BIN" run replicated --bootstrap "$bootstrap" --label "$1" --set topics.partitions=16 --set topics.prime=true \
    --set produce.idempotent=true --set produce.linger_ms=5 --set produce.batch_bytes=16384 \
    --warm-up 2s --duration 5s --outage-timeout 1m --output "$file.json" >> "$file.log" 2>&1 &
  run=$!
  until grep -q '^ *1 s ' "$file.log"; do kill -0 $run && sleep 0.1 || return; done
  kill "-$3" "$pid" || { wait $run; return 1; }
  is_signalled=true
  wait $run
  [ "$3" = KILL ] || kill -CONT "$pid"
  echo "$2, $1: $(grep -o 'longest pause.*' "$file.log")"
  grep -q '3 replicas.*, 3 brokers' "$file.log" && grep -qE '"kind": "valid"|"is_only_late": true' "$file.json"
}

# fault_with_retry KIND NAME SIGNAL DISTANCE    repeats a run that failed before its signal. A later failure is a finding
fault_with_retry() {
  local is_signalled=''
  fault "$@" || { [ -z "$is_signalled" ] && fault "$@"; }
}

# New clusters are warmed up by the shortest suite.
use_warm_clusters() {
  [ -n "$clusters" ] || part=$part/warm-up ROUNDS=1 SECONDS_EACH=1 measure_three_brokers || return
  rm -rf "$part/warm-up"
}

# measure_PART    writes to the directory `part`
measure_one_broker() { suite --target millstream --target "kafka,fsync=os,run-in=${RUN_IN}s" "$@"; }
measure_transactions() { measure_one_broker --only transactions; }
measure_durable() { measure_one_broker --only both-fsync,no-fsync; }
measure_disk() { measure_one_broker --only keyless; }

# On two slow CPUs, 500 small requests a second saturate Kafka's three nodes. So the load has linger, and a fifth of the
# suite's rate. The suite's limit of 40% of the capacity would not suffice, because batches are full at the peak.
measure_three_brokers() {
  use_clusters && suite --target "$millstream" --target "$kafka,run-in=$CLUSTER_RUN_IN" \
    --only keyless --scale 1 --rate-percent 20 --disk-gib 3
}

measure_failover() {
  local round kind
  use_warm_clusters || return
  for round in $(seq $fault_rounds); do
    for kind in millstream kafka; do fault_with_retry $kind "freeze-$round" STOP $((2 - round % 2)) || return; done
    for kind in millstream kafka; do fault_with_retry $kind "freeze-controller-$round" STOP 0 || return; done
  done
  for kind in millstream kafka; do fault_with_retry $kind kill-controller KILL 0 || return; done
}

measure_groups() {
  local round kind load=(groups commits --groups 50 --members 1 --sets 50)
  use_broker millstream millstream && use_broker kafka kafka,fsync=os || return
  bench "${load[@]}" --target "$kafka" --warm-up "$RUN_IN" --duration 1s --settle 0s --output logs/warm-up.json || return
  for round in $(seq "${ROUNDS:-3}"); do
    for kind in millstream kafka; do
      bench "${load[@]}" --target "${!kind}" --warm-up "${WARM_UP:-1}" --duration "${SECONDS_EACH:-30}" --settle 0.5s \
        --output "$part/commits-$round-$kind.json" || return
    done
  done
}

measure_recovery() {
  bench recovery --target millstream --target kafka,fsync=os --gib "$RECOVERY_GIB" --rounds 1 --output "$part"
}

measure_replicated() {
  use_clusters && compare --workload replicated --rate "$CLUSTER_RATE" "${timed[@]}" --target "$millstream" \
    --target "$millstream,label=millstream-caching,topic.write.caching=true" --target "$kafka,run-in=$CLUSTER_RUN_IN"
}

measure_paced() {
  cpus=${PACED_CPUS:-} compare --target millstream,run-in=1s --target "kafka,fsync=os,run-in=${RUN_IN}s" "${timed[@]}" \
    --workload paced-1k --rate "${RATE:-10000}"
}

measure_partitions() {
  bench partitions --target millstream,run-in=1s --target "kafka,fsync=os,run-in=${RUN_IN}s" "${timed[@]}" \
    --warm-up "${WARM_UP:-2}" ${PARTITIONS:+--counts "$PARTITIONS"} --peak-rounds "${PEAK_ROUNDS:-1}" \
    --large-rounds "${LARGE_ROUNDS:-1}" --output "$part"
  grep -qs '"complete": true' "$part/partitions.json"
}

# store PART ...    replaces RESULTS, and leaves this machine's paths out
store() {
  local file text page unused=() reported=()
  [ "$results" != "$(realpath "$root/bench-harness/results")" ] || unused=(--exclude=runs --exclude='report.*' --exclude='*.svg' --exclude='*.md')
  (cd "$results" && rm -rf "${parts[@]}" replicated paced partitions transactions groups durable disk recovery)
  tar --exclude='*.log' --exclude=suite.lock --exclude=finished "${unused[@]}" -cf - doctor.txt build.txt "$@" \
    | tar -C "$results" -xf - && cd "$results" || return
  while read -r file; do
    text=$(< "$file") && text=${text//"$BENCH_BIN"/millstream-bench} && printf '%s\n' "${text//"$scratch"/SCRATCH}" > "$file"
  done < <(find doctor.txt "$@" -type f)
  if [ ${#unused[@]} -gt 0 ]; then
    "$BENCH_BIN" publish --root "$root"
  else
    for file; do [ "$file" = failover ] || reported+=("$file"); done
    for page in report.html report.md figures.csv; do "$BENCH_BIN" report "${reported[@]}" -o $page || return; done
  fi
}

[ -f "$results/doctor.txt" ] || [ -z "$(ls -A "$results" 2> /dev/null)" ] \
  || fail "$results holds other files than results, which could be replaced; name an empty directory"
for part in ${PARTS:-}; do [[ " ${parts[*]} " = *" $part "* ]] || fail "PARTS: $part is not a part; see the top of this script"; done
build
"$BENCH_BIN" target get kafka || exit 1
ulimit -Sn "$(ulimit -Hn)"
# Another build must not continue this one's results.
sha256=$(sha256sum < "$MILLSTREAM_BIN" | cut -d' ' -f1)
staging=$scratch/results-${sha256:0:12}$short
mkdir -p "$results" "$staging" && cd "$staging" || exit 1
trap stop_clusters EXIT
trap 'fail "interrupted; the same command continues from $staging"' INT TERM
[ -s doctor.txt ] || "$BENCH_BIN" doctor --data-dir "$scratch" | tee doctor.txt
printf 'built by: %s\nsha256:   %s\n' "${BUILD:-not recorded (prebuilt)}" "$sha256" > build.txt

finished=() missing=() failed=()
for part in "${parts[@]}"; do
  if [ ! -f "$part/finished" ] && [[ " ${PARTS:-$part} " = *" $part "* ]]; then
    echo "== $part, at $((SECONDS / 60)) min $((SECONDS % 60)) s"
    # Only a suite that starts its own brokers can resume.
    [ "$part" = one-broker ] || rm -rf "$part"
    [[ $part =~ three-brokers|replicated|failover ]] || stop_clusters
    mkdir -p "$part"
    if "measure_${part/-/_}"; then touch "$part/finished"; else echo "== $part failed"; failed+=("$part"); stop_clusters; fi
  fi
  if [ -f "$part/finished" ]; then finished+=("$part"); else missing+=("$part"); fi
done
stop_clusters
echo "== ended at $((SECONDS / 60)) min $((SECONDS % 60)) s"
[[ ${missing[*]} =~ broker|failover ]] || store "${finished[@]}" || fail "failed to publish $staging in $results"
[ ${#failed[@]} = 0 ] || fail "failed: ${failed[*]}; the same command continues from $staging"
[ ${#missing[@]} = 0 ] || { echo "the finished parts are in $staging; to repeat one, delete its directory"; exit; }
# Moved, so that the next call measures again.
rm -rf "$staging.last" && mv "$staging" "$staging.last"
echo "the results are in $results, and the logs in $staging.last"

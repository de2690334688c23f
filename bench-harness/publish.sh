#!/usr/bin/env bash
# Runs the published comparison of Millstream and Apache Kafka: the suite, and what it lacks. Needs an idle
# machine and Java. After an interruption, the same command resumes the suite.
#
#   bench-harness/publish.sh --quick [RESULTS [SCRATCH]]    with the short suite: about 20 minutes, 10 GiB of disk
#   bench-harness/publish.sh [RESULTS [SCRATCH]]            with the full suite: about four hours, 30 GiB
#
# RESULTS is replaced only at the end. By default it is bench-harness/results, in which case the suite's figures in
# README.md and docs/concepts/results.md are rewritten too.
#
# BENCH_BIN, MILLSTREAM_BIN      prebuilt binaries; by default built with `cargo build --profile dist`
# BUILD                          how the given MILLSTREAM_BIN was built, for the record
# ROUNDS, SECONDS_EACH, WARM_UP  the suite's --rounds, --duration and --warm-up
# RUN_IN                         seconds of load that warm up Apache Kafka's JVM: 180; with --quick 90
# CLUSTER_RUN_IN                 the same for its three nodes: 180; with --quick 90
# RECOVERY_GIB                   on disk when a broker is killed: 1
#
# Setting any variable of a line adds a part:
#
# PARTITIONS, PEAK_ROUNDS, LARGE_ROUNDS  "partitions": its --counts, --peak-rounds and --large-rounds
# RATE, PACED_CPUS                       "paced": records a second (10000), and CPUs for brokers and load, as in 0-3,6
# CLUSTER_RATE                           "replicated": records a second with three replicas
set -uo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
short='' cpus='' failures=0
if [ "${1:-}" = --quick ]; then short=--short; : "${RUN_IN:=90}" "${CLUSTER_RUN_IN:=90}"; shift; fi
if [ $# -gt 2 ] || [[ " $*" = *" -"* ]]; then echo "usage: $0 [--quick] [RESULTS [SCRATCH]]" >&2; exit 2; fi
: "${RUN_IN:=180}" "${CLUSTER_RUN_IN:=180}" "${RECOVERY_GIB:=1}"
results=$(realpath -m "${1:-$root/bench-harness/results}") scratch=$(realpath -m "${2:-$root/target/publish}")
timed=(--rounds "${ROUNDS:-3}" --duration "${SECONDS_EACH:-3}")
names=(recovery replicated-single replicated paced partitions)

fail() { echo "publish.sh: $*" >&2; exit 1; }

# part COMMAND ...    Reports a failure and continues, since an invalid run is a result too.
part() {
  echo "== $*"
  ${cpus:+taskset --cpu-list "$cpus"} "$BENCH_BIN" "$@" ${cpus:+--cpus "$cpus"} --scratch "$scratch" \
    || { echo "== $1 ended with exit code $?"; failures=$((failures + 1)); }
}

build() {
  local packages=() built=${CARGO_TARGET_DIR:-$root/target}/dist
  [ -n "${BENCH_BIN:-}" ] || packages+=(-p bench-harness)
  [ -n "${MILLSTREAM_BIN:-}" ] || { packages+=(-p broker); BUILD="cargo build --profile dist"; }
  if [ ${#packages[@]} -gt 0 ]; then (cd "$root" && cargo build --profile dist --locked "${packages[@]}") || exit 1; fi
  BENCH_BIN=$(realpath -e "${BENCH_BIN:-$built/millstream-bench}") || exit 1
  MILLSTREAM_BIN=$(realpath -e "${MILLSTREAM_BIN:-$built/millstream}") || exit 1
  export BENCH_BIN MILLSTREAM_BIN
  "$BENCH_BIN" suite --help > /dev/null || fail "$BENCH_BIN is too old; build it from this tree"
}

# group_loads LABEL TARGET WARM_UP
group_loads() {
  local target=(--target "$2,label=$1" --warm-up "$3")
  part groups commits "${target[@]}" --groups 50 --members 1 --sets 50 --duration "${SECONDS_EACH:-6}" --output "groups-commits-$1.json"
  [ -n "$short" ] || part groups steady "${target[@]}" --protocol consumer --groups 1000 --members 10 --sets 1000 \
    --duration 20s --output "long/groups-steady-$1.json"
}

optional_parts() {
  local both=(--target millstream,run-in=1s --target "kafka,fsync=os,label=kafka-default,run-in=${RUN_IN}s"
    "${timed[@]}" --warm-up "${WARM_UP:-2}")
  [ -z "${RATE:-}${PACED_CPUS:-}" ] \
    || cpus=${PACED_CPUS:-} part compare "${both[@]}" --workload paced-1k --rate "${RATE:-10000}" --output paced
  [ -z "${PARTITIONS:-}${PEAK_ROUNDS:-}${LARGE_ROUNDS:-}" ] || part partitions "${both[@]}" ${PARTITIONS:+--counts "$PARTITIONS"} \
    --peak-rounds "${PEAK_ROUNDS:-1}" --large-rounds "${LARGE_ROUNDS:-1}" --output partitions
}

replicated() {
  local millstream kafka all
  exec {printed}< <(exec "$root/bench-harness/cluster.sh" --start "$scratch")
  clusters=$!
  trap 'kill $clusters 2> /dev/null; wait $clusters' EXIT
  if read -r -t 600 -u "$printed" millstream && read -r -t 600 -u "$printed" kafka; then
    all=(--target "$millstream,label=millstream" --target "$millstream,label=millstream-caching,topic.write.caching=true"
      --target "$kafka,label=kafka-default,run-in=$CLUSTER_RUN_IN" "${timed[@]}" --warm-up 3s)
    part compare "${all[@]}" --workload replicated-single --output replicated-single
    [ -z "${CLUSTER_RATE:-}" ] || part compare "${all[@]}" --workload replicated --rate "$CLUSTER_RATE" --output replicated
  else
    echo "== the clusters did not start"
    failures=$((failures + 1))
  fi
}

[ -f "$results/doctor.txt" ] || [ -z "$(ls -A "$results" 2> /dev/null)" ] \
  || fail "$results holds other files than results, which could be replaced; name an empty directory"
build
"$BENCH_BIN" target get kafka || exit 1
ulimit -Sn "$(ulimit -Hn)"
# Another build must not resume this one's suite.
sha256=$(sha256sum < "$MILLSTREAM_BIN" | cut -d' ' -f1)
staging=$scratch/results-${sha256:0:12}$short
mkdir -p "$results" "$staging" && cd "$staging" || exit 1
trap 'fail "interrupted; partial results are in $staging"' INT TERM

part suite --target millstream --target "kafka,fsync=os,run-in=${RUN_IN}s" $short ${ROUNDS:+--rounds "$ROUNDS"} \
  ${SECONDS_EACH:+--duration "$SECONDS_EACH"} ${WARM_UP:+--warm-up "$WARM_UP"} --output .
grep -qs '"complete":true' suite.json || fail "the suite in $staging did not finish"
"$BENCH_BIN" doctor --data-dir "$scratch" | tee doctor.txt
printf 'built by: %s\nsha256:   %s\n' "${BUILD:-not recorded (prebuilt)}" "$sha256" > build.txt
group_loads millstream millstream "${WARM_UP:-5}"
group_loads kafka-default kafka,fsync=os "$RUN_IN"
part recovery --target millstream --target kafka --gib "$RECOVERY_GIB" --rounds 1 --output recovery
optional_parts
replicated

# Published files name no paths of this machine.
while read -r file; do
  text=$(< "$file") && text=${text//"$BENCH_BIN"/millstream-bench} && printf '%s\n' "${text//"$scratch"/SCRATCH}" > "$file"
done < <(find . -name '*.json')
parts=(.)
for name in long "${names[@]}"; do [ ! -d "$name" ] || parts+=("$name"); done
for page in report.html report.md figures.csv; do
  "$BENCH_BIN" report "${parts[@]}" -o $page || fail "$results is unchanged, and the new results are in $staging"
done
(cd "$results" && rm -rf runs "${names[@]}")
tar --exclude='*.log' --exclude=suite.lock -cf - . | tar -C "$results" --no-overwrite-dir -xf - \
  || fail "failed to copy $staging to $results"
if [ "$results" = "$(realpath "$root/bench-harness/results")" ]; then
  "$BENCH_BIN" publish "$results" --root "$root" || exit 1
  echo "update the other tables of docs/concepts/results.md from the page"
fi
echo "$((SECONDS / 60)) min $((SECONDS % 60)) s, $failures parts failed; the page is $results/report.html"
# Moved, so that the next call measures again instead of resuming.
[ "$failures" = 0 ] || { mv "$staging" "$staging.$$"; fail "the brokers' logs are in $staging.$$"; }
rm -rf "$staging"

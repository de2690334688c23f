#!/usr/bin/env bash
# Runs the published comparison of Millstream and Apache Kafka: the suite, and what it lacks. Needs an idle
# machine and Java. After an interruption, the same command resumes the suite.
#
#   bench-harness/publish.sh --quick [RESULTS [SCRATCH]]    with the short suite: about 20 minutes, 10 GiB of disk
#   bench-harness/publish.sh [RESULTS [SCRATCH]]            with the full suite: about four hours, 30 GiB
#
# RESULTS is replaced only at the end. By default it is target/results, and the suite is also published: in
# bench-harness/results, README.md and docs/concepts/results.md.
#
# BENCH_BIN, MILLSTREAM_BIN      prebuilt binaries; by default built with `cargo build --profile dist`
# BUILD                          how the given MILLSTREAM_BIN was built, for the record
# ROUNDS, SECONDS_EACH, WARM_UP  the suite's --rounds, --duration and --warm-up
# RUN_IN                         seconds of load that warm up Apache Kafka's JVM: 180; with --quick 60
# CLUSTER_RUN_IN                 the same for its three nodes: 180; with --quick 90
# RECOVERY_GIB                   on disk when a broker is killed: 1
set -uo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
short='' failures=0
if [ "${1:-}" = --quick ]; then short=--short; : "${RUN_IN:=60}" "${CLUSTER_RUN_IN:=90}"; shift; fi
if [ $# -gt 2 ] || [[ " $*" = *" -"* ]]; then echo "usage: $0 [--quick] [RESULTS [SCRATCH]]" >&2; exit 2; fi
: "${RUN_IN:=180}" "${CLUSTER_RUN_IN:=180}" "${RECOVERY_GIB:=1}"
results=$(realpath -m "${1:-$root/bench-harness/results}") scratch=$(realpath -m "${2:-$root/target/publish}")
publishes=false
if [ "$results" = "$(realpath "$root/bench-harness/results")" ]; then publishes=true results=$root/target/results; fi
for name in PEAK_ROUNDS LARGE_ROUNDS CLUSTER_RATE PARTITIONS RATE PACED_CPUS; do
  [ -z "${!name:-}" ] || echo "publish.sh: $name has no effect, because the suite chooses its own loads" >&2
done

fail() { echo "publish.sh: $*" >&2; exit 1; }

# part COMMAND ...    Reports a failure and continues, since an invalid run is a result too.
part() {
  echo "== $*"
  "$BENCH_BIN" "$@" --scratch "$scratch" || { echo "== $1 ended with exit code $?"; failures=$((failures + 1)); }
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

replicated() {
  local millstream kafka
  exec {printed}< <(exec "$root/bench-harness/cluster.sh" --start "$scratch")
  clusters=$!
  trap 'kill $clusters 2> /dev/null; wait $clusters' EXIT
  if read -r -t 600 -u "$printed" millstream && read -r -t 600 -u "$printed" kafka; then
    part compare --target "$millstream,label=millstream" --target "$millstream,label=millstream-caching,topic.write.caching=true" \
      --target "$kafka,label=kafka-default,run-in=$CLUSTER_RUN_IN" --workload replicated-single --rounds "${ROUNDS:-3}" \
      --duration "${SECONDS_EACH:-3}" --warm-up 3s --output replicated-single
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
replicated

parts=(.)
for name in long recovery replicated-single; do [ ! -d $name ] || parts+=($name); done
"$BENCH_BIN" report "${parts[@]}" -o report.html && "$BENCH_BIN" report "${parts[@]}" -o report.md \
  && "$BENCH_BIN" report "${parts[@]}" runs -o figures.csv && rm -rf "$results"/{runs,recovery,replicated-single} \
  && cp -r . "$results" || fail "failed to write $results; the new results are in $staging"
cd "$results" && rm -rf "$staging"
if $publishes; then "$BENCH_BIN" publish "$results" --root "$root" || exit 1; fi
echo "$((SECONDS / 60)) min $((SECONDS % 60)) s, $failures parts failed; the page is $results/report.html"
[ "$failures" = 0 ] || exit 1

#!/usr/bin/env bash
# Runs the published comparison of Millstream and Apache Kafka. Needs an idle machine, Java and Python 3.
#
#   bench-harness/publish.sh --quick [RESULTS [SCRATCH]]    the published figures: 19 minutes, 5 GiB of disk
#   bench-harness/publish.sh [RESULTS [SCRATCH]]            those and more, with more rounds: two hours, 30 GiB
#
# RESULTS is bench-harness/results by default, in which case the figures in README.md and docs/concepts/results.md
# are rewritten too. The previous results are replaced only at the end; --quick keeps those in RESULTS/long.
#
# BENCH_BIN, MILLSTREAM_BIN  prebuilt binaries; by default built with `cargo build --profile dist`
# BUILD                      how the given MILLSTREAM_BIN was built, for the record
# ROUNDS                     5; with --quick 3
# PEAK_ROUNDS, LARGE_ROUNDS  of the partition sweep, at peak and above 1,000 partitions: 5 and 3; with --quick 1 and 1
# SECONDS_EACH, WARM_UP      measured seconds of a run and seconds before them: 8 and 2; with --quick 3 and 1
# RUN_IN                     seconds of load that warm up Apache Kafka's JVM: 90; with --quick 60
# CLUSTER_RUN_IN             the same for its three nodes: 180; with --quick 90
# CLUSTER_RATE               records a second with three replicas: 500
# PARTITIONS                 of the sweep: 8,100,1000,10000. Apache Kafka takes minutes for the last
# RECOVERY_GIB               on disk when a broker is killed: 1
# RATE                       records a second of the part "paced": 10000
# PACED_CPUS                 CPUs for the broker and the load of "paced", as in 0-3,6. For a virtual machine whose host
#                            pauses it when all CPUs and the disk are busy, which invalidates every run
set -uo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
mode=full
if [ "${1:-}" = --quick ]; then mode=quick; shift; fi
if [ $# -gt 2 ] || [[ " $*" = *" -"* ]]; then echo "usage: $0 [--quick] [RESULTS [SCRATCH]]" >&2; exit 2; fi
results=$(realpath -m "${1:-$root/bench-harness/results}") scratch=$(realpath -m "${2:-$root/target/publish}")
if [ $mode = quick ]; then
  : "${ROUNDS:=3}" "${PEAK_ROUNDS:=1}" "${LARGE_ROUNDS:=1}" "${SECONDS_EACH:=3}" "${WARM_UP:=1}" "${RUN_IN:=60}"
  : "${CLUSTER_RUN_IN:=90}"
else
  : "${ROUNDS:=5}" "${PEAK_ROUNDS:=$ROUNDS}" "${LARGE_ROUNDS:=3}" "${SECONDS_EACH:=8}" "${WARM_UP:=2}" "${RUN_IN:=90}"
  : "${CLUSTER_RUN_IN:=180}"
fi
: "${PARTITIONS:=8,100,1000,10000}" "${RECOVERY_GIB:=1}" "${RATE:=10000}" "${CLUSTER_RATE:=500}"
default=kafka,fsync=os,label=kafka-default
# Millstream needs no warm-up. `run-in` keeps it running across runs, like the other targets, so that retained
# memory is counted.
ours=millstream,run-in=1s
caching=label=millstream-caching,topic.write.caching=true
timed=(--duration "${SECONDS_EACH}s" --warm-up "${WARM_UP}s" --rounds "$ROUNDS" --scratch "$scratch")
sweep=(--counts "$PARTITIONS" --peak-rounds "$PEAK_ROUNDS" --large-rounds "$LARGE_ROUNDS" "${timed[@]}" --output partitions)
commits=(--scratch "$scratch" --groups 50 --members 1 --sets 50)
failures=0 cpus='' starter=''

fail() { echo "publish.sh: $*" >&2; exit 1; }

# part NAME COMMAND ...    Reports a failure and continues, since an invalid run is a result too.
part() {
  local name=$1 began=$SECONDS
  shift
  echo "== $name"
  ${cpus:+taskset --cpu-list "$cpus"} "$bench" "$@" ${cpus:+--cpus "$cpus"} || { echo "== $name ended with exit code $?"; failures=$((failures + 1)); }
  echo "== $name took $((SECONDS - began)) s"
}

build() {
  local packages=()
  [ -n "${BENCH_BIN:-}" ] || packages+=(-p bench-harness)
  if [ -z "${MILLSTREAM_BIN:-}" ]; then
    packages+=(-p broker)
    BUILD=$(env | grep -E '^(CARGO_PROFILE_(RELEASE|DIST)_|RUSTFLAGS=)' | sort | tr '\n' ' ')"cargo build --profile dist"
  fi
  if [ ${#packages[@]} -gt 0 ]; then (cd "$root" && cargo build --profile dist --locked "${packages[@]}") || exit 1; fi
  local built=${CARGO_TARGET_DIR:-$root/target}/dist
  bench=$(realpath -e "${BENCH_BIN:-$built/millstream-bench}") || exit 1
  MILLSTREAM_BIN=$(realpath -e "${MILLSTREAM_BIN:-$built/millstream}") || exit 1
  export MILLSTREAM_BIN
  "$bench" partitions --help > /dev/null || fail "$bench is too old; build it from this tree"
}

# start COMMAND ...    Runs brokers until `stop`. The command prints their targets, which `read_target` reads.
start() {
  exec {printed}< <(exec "$@")
  starter=$!
}

# read_target VARIABLE
read_target() { read -r -t 600 -u "$printed" "$1"; }

stop() {
  [ -z "$starter" ] || { kill "$starter" 2> /dev/null; wait "$starter"; }
  starter=''
}

# One record at a time comes first, because its many requests warm up the JVMs fastest.
replicated() {
  local millstream kafka
  # The warm-up is longer, because followers may take a second or two to fetch new partitions.
  local timed=(--duration "${SECONDS_EACH}s" --warm-up 3s --rounds "$ROUNDS" --scratch "$scratch")
  start env BENCH_BIN="$bench" "$root/bench-harness/cluster.sh" --start "$scratch"
  if read_target millstream && read_target kafka; then
    millstream+=,label=millstream,run-in=1s kafka+=,label=kafka-default
    part replicated-single compare --settle 0.5s --target "$millstream" --target "$millstream,$caching" \
      --target "$kafka,run-in=${CLUSTER_RUN_IN}s" --workload replicated-single "${timed[@]}" --output replicated-single
    part replicated compare --settle 0.5s --target "$millstream" --target "$millstream,$caching" \
      --target "$kafka,run-in=$(((CLUSTER_RUN_IN + 5) / 6))s" --workload replicated --rate "$CLUSTER_RATE" "${timed[@]}" --output replicated
  else
    echo "== the clusters did not start"
    failures=$((failures + 1))
  fi
  stop
}

# One JVM serves all parts, so that it is warmed up once; each later part adds a shorter run-in with its own load.
quick() {
  local kafka
  start "$bench" start "$default" --scratch "$scratch" --output .
  read_target kafka || fail "Apache Kafka did not start"
  local again=$(((RUN_IN + 5) / 6)) flushing=$kafka,label=kafka,fsync=every-ack,topic.flush.messages=1 short=(--settle 0.5s)
  part small compare "${short[@]}" --target "$ours" --target "$kafka,run-in=${RUN_IN}s" --target "$flushing,run-in=1s" \
    --workload small-100b "${timed[@]}" --output small
  part durable compare "${short[@]}" --target "$ours" --target "$kafka,run-in=${again}s" --target "$flushing,run-in=1s" \
    --target "$ours,$caching" --workload durable-single "${timed[@]}" --output durable
  part "groups commits: millstream" groups commits --target millstream "${commits[@]}" --warm-up "${WARM_UP}s" \
    --duration "$((2 * SECONDS_EACH))s" --output groups-commits-millstream.json
  part "groups commits: kafka-default" groups commits --target "$kafka" "${commits[@]}" --warm-up "$((2 * again))s" \
    --duration "$((2 * SECONDS_EACH))s" --output groups-commits-kafka-default.json
  part partitions partitions --settle 0s --target "$ours" --target "$kafka,run-in=$((2 * again))s" "${sweep[@]}"
  stop
  part recovery recovery "${short[@]}" --target millstream --target kafka --gib "$RECOVERY_GIB" --rounds 1 --scratch "$scratch" \
    --output recovery
}

full() {
  local warm=run-in=${RUN_IN}s target name warm_up
  local all=(--target "$ours" --target "kafka,$warm" --target "$default,$warm")
  part "raw disk" raw disk "$scratch" --sizes 4096,65536 --depths 1,4 --seconds 1 --output raw-disk.json
  part "raw echo" raw echo --sizes 100,1024 --connections 1,16 --seconds 1 --output raw-echo.json
  cpus=${PACED_CPUS:-} part paced compare "${all[@]}" --workload paced-1k --rate "$RATE" "${timed[@]}" --output paced
  part small compare "${all[@]}" --target "kafka-tuned,fsync=os,$warm" --workload small-100b "${timed[@]}" --output small
  part durable compare "${all[@]}" --target "$ours,$caching" --workload durable-single "${timed[@]}" --output durable
  part partitions partitions --target "$ours" --target "$default,$warm" "${sweep[@]}"
  # With the duration of "paced", the report would show both parts as one workload.
  part sweep sweep "${all[@]}" --workload paced-1k --shares 30,60,90 --duration "$((SECONDS_EACH + 1))s" --warm-up 2s --scratch "$scratch" --output sweep
  part recovery recovery --target millstream --target kafka --gib "$RECOVERY_GIB" --rounds 2 --scratch "$scratch" --output recovery
  # Writing the 20 GiB backlog serves as the warm-up.
  part lagging compare --target millstream --target "$default" --workload lagging --rate $((10 * RATE)) --duration 15s \
    --rounds "$ROUNDS" --scratch "$scratch" --output long/lagging
  # With --sets each member has a connection of its own, as a consumer has; `ulimit -Hn` must allow 10,000 on both sides.
  for target in millstream "$default"; do
    name=${target##*label=} warm_up=$RUN_IN
    [ "$name" != millstream ] || warm_up=20
    part "groups steady: $name" groups steady --target "$target" --scratch "$scratch" --warm-up "${warm_up}s" \
      --protocol consumer --groups 1000 --members 10 --sets 1000 --duration 20s --output "long/groups-steady-$name.json"
    part "groups commits: $name" groups commits --target "$target" "${commits[@]}" --warm-up "${warm_up}s" \
      --output "groups-commits-$name.json"
  done
}

# reports DIRECTORY    of the results in it and in its parts
reports() {
  local page part parts=()
  for part in small durable replicated{,-single} paced sweep partitions recovery lagging; do
    [ ! -d "$1/$part" ] || parts+=("$1/$part")
  done
  for page in report.html report.md figures.csv; do "$bench" report "$1" "${parts[@]}" --output "$1/$page" || return 1; done
}

[ -f "$results/doctor.txt" ] || [ -z "$(ls -A "$results" 2> /dev/null)" ] \
  || fail "$results holds other files than results, which could be replaced; name an empty directory"
build
python3 --version > /dev/null || fail "python3 is needed to write the result tables"
"$bench" target get kafka || exit 1
# One file for each of 10,000 partitions, and more.
ulimit -Sn "$(ulimit -Hn)"
mkdir -p "$results" "$scratch" && staging=$(mktemp -d "$scratch/results.XXXX") && cd "$staging" || exit 1
trap stop EXIT
trap 'fail "interrupted; partial results are in $staging"' INT TERM
SECONDS=0
commit=$(git -C "$root" describe --always --dirty --exclude '*' 2> /dev/null || echo unknown)
"$bench" doctor --data-dir "$scratch" | tee doctor.txt
$mode
replicated

# Published files name no paths of this machine.
find . -name '*.json' -exec python3 "$root/bench-harness/readme.py" shorten "$bench" "$scratch" {} +
cat > build.txt <<END
source:   $commit
built by: ${BUILD:-not recorded (prebuilt)}
compiler: $(grep -aom1 'rustc version [0-9.]*' "$MILLSTREAM_BIN" | head -1)
sha256:   $(sha256sum < "$MILLSTREAM_BIN" | cut -d' ' -f1)
measured: publish.sh$([ $mode = full ] || echo ' --quick') on $(date -u +%F), in $(((SECONDS + 30) / 60)) minutes
settings: ROUNDS=$ROUNDS PEAK_ROUNDS=$PEAK_ROUNDS LARGE_ROUNDS=$LARGE_ROUNDS SECONDS_EACH=$SECONDS_EACH WARM_UP=$WARM_UP RUN_IN=$RUN_IN CLUSTER_RUN_IN=$CLUSTER_RUN_IN${PACED_CPUS:+ PACED_CPUS=$PACED_CPUS}
END
reports . && "$bench" report partitions --output latency.svg && python3 "$root/bench-harness/readme.py" notes . > README.md \
  && section=$(python3 "$root/bench-harness/readme.py" section .) \
  || fail "failed to write the reports; $results is unchanged, and the new results are in $staging"
if [ $mode = full ]; then cp build.txt long/ && reports long || failures=$((failures + 1)); rm -rf "$results/long"; fi

# Remove the results of earlier builds.
(cd "$results" && rm -rf paced small durable replicated{,-single} lagging sweep partitions recovery raw-{disk,echo}.json groups-{steady,commits}-*.json)
tar --exclude='*.log' -cf - . | tar -C "$results" --no-overwrite-dir -xf - || fail "failed to copy $staging to $results"
if [ "$results" = "$(realpath "$root/bench-harness/results")" ]; then
  python3 "$root/bench-harness/readme.py" update "$results" "$root" || failures=$((failures + 1))
fi
printf '\n%s\n\n' "$section"
echo "$((SECONDS / 60)) min $((SECONDS % 60)) s, $failures parts failed; the page is $results/report.html"
[ "$failures" = 0 ] || fail "the brokers' logs are in $staging"
rm -rf "$staging"

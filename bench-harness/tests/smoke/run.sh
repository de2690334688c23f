#!/usr/bin/env bash
# Compares Millstream with Apache Kafka for half a minute, and checks that the results are complete and no
# record was lost. Speed is not checked, because the host may be busy. Then runs `queue` and some cases of the
# suite, and checks TLS and SASL, existing topics, several generators on a cluster, and the batching against Java's producer.
#
# BENCH_BIN and MILLSTREAM_BIN name the binaries, by default the release builds. Needs Java 25, and Maven or
# curl the first time.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../../.." && pwd)
bench=${BENCH_BIN:-$root/target/release/millstream-bench}
export MILLSTREAM_BIN=${MILLSTREAM_BIN:-$root/target/release/millstream}
mkdir -p "$root/target/smoke"
output=$(mktemp -d "$root/target/smoke/XXXXXX")
trap 'rm -rf "$output"' EXIT

"$bench" target get kafka
# Exit code 1 may only mean that the host was too busy to keep the schedule. check.py decides.
status=0
"$bench" compare --target millstream --target kafka,fsync=os --workload "$here/workload.toml" --rounds 2 --settle 0s \
  --output "$output" || status=$?
[ "$status" -le 1 ] || { echo "compare ended with exit code $status"; exit 1; }
python3 "$here/check.py" "$output" millstream kafka
# This fails unless every record is accepted exactly once.
"$bench" queue --target millstream --rounds 1 --records 200000 --max-records 30 --record-limit --releases 5 --live \
  --settle 0s --output "$output/queue"
# This fails unless the transactions are verified, and each case has the fsync policy that it asks for.
"$bench" suite --target millstream,run-in=0s --target kafka,fsync=os,run-in=0s --published --only both-fsync,no-fsync,transactions \
  --rounds 1 --duration 2s --warm-up 0s --disk-gib 1 --output "$output/suite"
python3 "$here/secured.py" "$MILLSTREAM_BIN" "$bench" "$output/secured"
python3 "$here/existing.py" "$MILLSTREAM_BIN" "$bench" "$output/existing"
python3 "$here/cluster.py" "$MILLSTREAM_BIN" "$bench" "$output/cluster"
python3 "$here/generators.py" "$MILLSTREAM_BIN" "$bench" "$output/generators"
python3 "$here/calibrate.py" "$MILLSTREAM_BIN" "$bench" "$output/calibration"

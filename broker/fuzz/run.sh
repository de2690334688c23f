#!/usr/bin/env bash
# Usage: run.sh [SECONDS]
# Runs each fuzz target, starting from its seeds. Inputs that crash a target are saved in artifacts/.
# The parsers are safe Rust, so there is no sanitizer, and the stable compiler will do.
set -euo pipefail
cd "$(dirname "$0")"
host=$(rustc --print host-tuple)
counters=(-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-{level=4,inline-8bit-counters,pc-table,trace-compares})
# Use the dependency versions that the broker is built with.
cp ../../Cargo.lock .
RUSTFLAGS="${counters[*]}" cargo build --target "$host" --target-dir target
for source in fuzz_targets/*.rs; do
  name=$(basename "$source" .rs)
  corpora=("target/corpus/$name")
  [[ ! -d seeds/$name ]] || corpora+=("seeds/$name")
  mkdir -p artifacts "${corpora[0]}"
  "target/$host/debug/$name" -max_total_time="${1:-60}" -artifact_prefix="artifacts/$name-" "${corpora[@]}"
done

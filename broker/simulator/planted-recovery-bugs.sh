#!/usr/bin/env bash
# Shows that the recovery scenario can fail: plants faults that the broker once had in a copy of the source,
# and prints the first seed that catches each. Fails if one goes unnoticed or no longer applies to the source.
#
# usage: broker/simulator/planted-recovery-bugs.sh [SEEDS]
set -euo pipefail
seeds=${1:-3000}
root=$(cd "$(dirname "$0")/../.." && pwd)
copy=$root/target/planted-recovery-bugs
names=()

rm -rf "$copy"
mkdir -p "$copy"
git -C "$root" ls-files -z | tar -C "$root" --null -T - -c | tar -C "$copy" -x

# bug NAME, followed by its edits.
bug() { names+=("$1"); }

# edit FILE OLD NEW. The broker is compiled once: in NEW, BUG is true while an environment variable selects it.
edit() {
    local file=$copy/$1 source selected="std::env::var(\"PLANTED_BUG\").is_ok_and(|it| it == \"${#names[@]}\")"
    source=$(< "$file")
    [[ $source == *"$2"* ]] || { echo "${names[-1]}: $1 no longer contains: $2" >&2; exit 1; }
    printf '%s\n' "${source/"$2"/"${3//BUG/"$selected"}"}" > "$file"
}

bug "producer state outlives its deleted batches"
edit storage/src/recovery/listing.rs '*first > known.recovery.offset' '(!BUG && *first > known.recovery.offset)'
bug "segments are deleted before their snapshot is written"
edit storage/src/log/remove.rs 'self.save_snapshot(first).await' \
    '(if BUG { Ok(()) } else { self.save_snapshot(first).await })'
bug "a new topic inherits checkpoint lines"
edit broker/server/src/maintenance/checkpoints.rs 'if files.lists(&name) {' 'if !BUG && files.lists(&name) {'
edit broker/server/src/maintenance/checkpoints.rs '!removed.contains(topic)' 'BUG || !removed.contains(topic)'
bug "offline recovery leaves a stale log start offset"
edit broker/server/src/recovery/log_starts.rs 'if after == before {' 'if BUG || after == before {'
bug "a failed close is sealed as clean"
edit broker/server/src/maintenance/catalogues.rs 'if failures > 0 {' 'if !BUG && failures > 0 {'
edit broker/server/src/partition/log_dir/catalogue.rs 'entry.is_clean = false;' 'entry.is_clean &= BUG;'
bug "DeleteRecords succeeds although its offset was not saved"
edit broker/server/src/partition/delete_records.rs 'if log.saved_start_offset() < offset {' \
    'if !BUG && log.saved_start_offset() < offset {'
bug "a missing commit log counts as empty"
edit storage/src/commit_log/leftover.rs $'LossCause::Missing(name)\n        }));' \
    'LossCause::Missing(name) }).filter(|_| !BUG));'
bug "a corrupt last group counts as torn"
edit storage/src/commit_log/region_scan.rs 'group.lacks_sector && may_be_torn(number.sequence)' \
    '((BUG && number == last.number && !group.corrupt_frames.is_empty()) || (group.lacks_sector && may_be_torn(number.sequence)))'
bug "a corrupt group prevents the start"
edit storage/src/commit_log/scan.rs 'self.file.torn = verdict.torn;' \
    'if let Some(it) = self.file.corruption.first().filter(|_| BUG) { return Err(it.clone().at(reader.name)); }
     self.file.torn = verdict.torn;'

(cd "$copy" && cargo build --quiet --config .ci/optimized.toml -p simulator --target-dir "$root/target")
cp "$root/target/debug/simulator" "$copy/simulator"

# Prints the message and the seed of the first failure, if there is one.
first_failure() {
    { PLANTED_BUG=$1 RUST_BACKTRACE=0 "$copy/simulator" recovery "$2" 2>&1 || true; } |
        sed -n '/panicked at/{n;h}; /^seed .* failed/{s/ failed.*//;x;s/\(.\{100\}\).*/\1/;G;s/\n\(.*\)/ (\1)/p;q}'
}

missed=0
last_seed=0
for number in "${!names[@]}"; do
    failure=$(first_failure $((number + 1)) "$seeds")
    echo "${names[number]}: ${failure:-NOT CAUGHT in $seeds seeds}"
    if [[ $failure =~ seed\ ([0-9]+)\)$ ]]; then
        last_seed=$((BASH_REMATCH[1] > last_seed ? BASH_REMATCH[1] : last_seed))
    else
        missed=1
    fi
done

failure=$(first_failure none $((last_seed + 1)))
[[ -z $failure ]] || { echo "the scenario also fails without a planted bug: $failure" >&2; exit 1; }
echo "without a planted bug, seeds 0 to $last_seed pass"
exit $missed

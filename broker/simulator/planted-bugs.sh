#!/usr/bin/env bash
# Shows that the quorum's simulation can fail: plants one bug at a time in a copy of the KRaft state machine,
# and prints the first seed that catches it. Fails if a bug goes unnoticed or no longer applies to the source.
#
# usage: broker/simulator/planted-bugs.sh [SEEDS]
set -euo pipefail
seeds=${1:-20000}
root=$(cd "$(dirname "$0")/../.." && pwd)
crate=$root/target/planted-bugs
missed=0
last_seed=0

# A crate of only the state machine and its simulation, so that each bug compiles in seconds.
mkdir -p "$crate/src/simulation"
cp "$root/Cargo.lock" "$crate"
cat > "$crate/Cargo.toml" <<END
[package]
name = "planted-bugs"
edition = "2024"
[dependencies]
bytes = "1"
original = { package = "cluster", path = "$root/broker/cluster" }
protocol = { path = "$root/protocol" }
storage = { path = "$root/storage" }
[profile.dev]
debug = 0
package.planted-bugs.opt-level = 1
[workspace]
END
cat > "$crate/src/main.rs" <<END
#![allow(unused)]
extern crate self as cluster;
use original::metadata;
mod quorum;
mod simulation {
    pub mod quorum;
}
fn main() {
    std::panic::set_hook(Box::new(|panic| {
        print!("{}", panic.payload_as_str().unwrap().lines().next().unwrap());
    }));
    let count = std::env::args().nth(1).unwrap().parse().unwrap();
    let fails = |seed: &u64| std::panic::catch_unwind(|| simulation::quorum::run(*seed, false)).is_err();
    let Some(seed) = (0..count).find(fails) else { return };
    println!(" (seed {seed})");
}
END
cp -r "$root"/broker/simulator/src/quorum{,.rs} "$crate/src/simulation"

restore() { cp -r "$root"/broker/cluster/src/quorum{,.rs} "$crate/src"; }
first_failure() { cargo run --quiet --manifest-path "$crate/Cargo.toml" -- "$1"; }

# plant NAME FILE OLD NEW
plant() {
    local file=$crate/src/$2 source failure
    restore
    source=$(< "$file")
    [[ $source == *"$3"* ]] || { echo "$1: $2 no longer contains: $3" >&2; exit 1; }
    printf '%s\n' "${source/"$3"/"$4"}" > "$file"
    failure=$(first_failure "$seeds")
    echo "$1: ${failure:-NOT CAUGHT in $seeds seeds}"
    if [[ $failure =~ seed\ ([0-9]+)\)$ ]]; then
        last_seed=$((BASH_REMATCH[1] > last_seed ? BASH_REMATCH[1] : last_seed))
    else
        missed=1
    fi
}

plant "a vote is not persisted" quorum.rs \
    'election: self.election, kraft_version' \
    'election: Election { voted: None, ..self.election }, kraft_version'
plant "a vote ignores the candidate's log" quorum/election.rs \
    'if recency < self.log.recency() {' \
    'if false {'
plant "a fetch is sent before the fsync" quorum/follower.rs \
    'let origin = Origin::Fetch { high_watermark, sent_ms };' \
    'let origin = Origin::Fetch { high_watermark, sent_ms };
     let durable = self.log.clone();
     self.log.extend(durable.verify(&records, self.election.epoch)?.1);
     self.poll_follower();
     self.log = durable;'
plant "a record of an earlier epoch is committed by counting replicas" quorum/leader.rs \
    'leader.first_batch_end.is_some_and(|end| replicated >= end)' \
    'replicated >= 0'
plant "two voter changes run at once" quorum/membership.rs \
    'if is_pending || self.log.changes_voters_from(self.high_watermark) {' \
    'if is_pending {'
plant "voters change before the epoch's first commit" quorum/membership.rs \
    'if self.established_epoch().is_none() {' \
    'if !matches!(&self.state, State::Leader(leader) if leader.first_batch_end.is_some()) {'
plant "a restarted leader resumes its epoch" quorum/election.rs \
    'self.resign();' \
    'self.become_leader(Vec::new());'
plant "a divergent log counts as an acknowledgement" quorum/leader/fetches.rs \
    'epoch == last_epoch && offset <= end_offset' \
    'offset <= end_offset'
plant "a replaced disk votes in place of the old one" quorum/election/requests.rs \
    'self.check_receiver(voter_id, request.voter_directory_id)?;' \
    ''

restore
failure=$(first_failure $((last_seed + 1)))
[[ -z $failure ]] || { echo "the simulation also fails without a planted bug: $failure" >&2; exit 1; }
echo "without a planted bug, seeds 0 to $last_seed pass"
exit $missed

//! Counts what runs reach, to show that the invariants are checked where it matters.

use std::fmt;

macro_rules! reached {
    ($($name:ident),* $(,)?) => {
        /// Something that a run can reach.
        #[derive(Clone, Copy, Debug)]
        pub enum Reached { $($name),* }

        const ALL: &[Reached] = &[$(Reached::$name),*];
    };
}

reached! {
    Step, Election, ContestedEpoch, Commit, CommitOfEarlierEpoch, Truncation, TruncatedVoterChange,
    Resignation, LostMajority, SnapshotInstalled, LogTrimmed, VoterAdded, VoterRemoved, VoterUpdated,
    LeaderRemoved, LeavingVoterElected, AutoJoin, Upgrade, PreVoteUnsupported, Kill, CrashBetweenEffects,
    TornAppend, FailedWrite, LostDisk, LostDiskReplaced, Freeze, Partition, DroppedMessage, DelayedMessage,
    DuplicatedMessage, FastFailover, Handover,
}

/// How often each [`Reached`] was, in one run or in many.
#[derive(Clone, Debug, Default)]
pub struct Coverage {
    counts: [u64; ALL.len()],
    /// The longest time from the death of a leader to its successor's first commit.
    pub(super) failover_max_ms: u64,
    /// The runs in which KRaft does not promise that every node recovers.
    pub(super) stranded_runs: u64,
}

impl Coverage {
    pub fn add(&mut self, other: &Self) {
        self.counts.iter_mut().zip(other.counts).for_each(|(count, other)| *count += other);
        self.stranded_runs += other.stranded_runs;
        self.failover_max_ms = self.failover_max_ms.max(other.failover_max_ms);
    }

    /// What was never reached.
    pub fn gaps(&self) -> Vec<Reached> {
        ALL.iter().copied().filter(|it| self.counts[*it as usize] == 0).collect()
    }

    pub(super) fn count(&mut self, reached: Reached) {
        self.counts[reached as usize] += 1;
    }

    pub(super) fn digest(&self) -> u64 {
        self.counts.iter().fold(self.failover_max_ms, |digest, count| digest.wrapping_mul(1_000_003) ^ count)
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (reached, count) in ALL.iter().zip(self.counts) {
            writeln!(f, "{count:>12} {reached:?}")?;
        }
        writeln!(f, "{} runs stranded a removed voter, and recovered without it", self.stranded_runs)?;
        write!(f, "the slowest failover took {} ms", self.failover_max_ms)
    }
}

//! The schedule, keys and payloads of a sender thread's records, for either client.

use std::collections::VecDeque;

use protocol::records::compression::Codec;

use super::plan::Plan;
use super::tally::Tally;
use crate::keyspace::Keyspace;
use crate::payload::Bodies;
use crate::random::Random;
use crate::schedule::{Schedule, Share};

const STREAM_KEYS: u64 = 1 << 40;
const STREAM_BODIES: u64 = 2 << 40;
const STREAM_PARTITIONS: u64 = 3 << 40;

pub(super) struct Source {
    /// `None` if the broker sets the pace (closed loop or maximum rate).
    pub(super) schedule: Option<Schedule>,
    pub(super) keys: Keyspace,
    pub(super) bodies: Bodies,
    /// For the choice of sticky partitions.
    pub(super) random: Random,
    /// The due times of records that are waiting for buffer memory.
    pub(super) held: VecDeque<i64>,
    /// Records that were due before the end of the run and never submitted.
    pub(super) unsent: u64,
}

impl Source {
    /// Creates the source of sender thread `thread`, which runs `producers` producers.
    pub(super) fn new(plan: &Plan, thread: u32, producers: usize) -> Self {
        let workload = &plan.workload;
        let produce = &workload.produce;
        let share = producers as f64 / f64::from(produce.producers);
        let (index, parts) = plan.lane_of(thread);
        let part =
            Share { rate: produce.rate.unwrap_or(0.0) * share, index: index.into(), parts: parts.into() };
        let random = |stream: u64| Random::stream(workload.seed, stream + u64::from(index));
        let is_fresh = plan.codec != Codec::None;
        let randomness = workload.records.randomness;
        Self {
            schedule: Schedule::new(produce.arrivals, part, produce.burst, workload.seed),
            keys: Keyspace::new(&workload.records.keys, random(STREAM_KEYS)),
            bodies: Bodies::new(plan.value_bytes(), randomness, is_fresh, random(STREAM_BODIES)),
            random: random(STREAM_PARTITIONS),
            held: VecDeque::new(),
            unsent: 0,
        }
    }

    pub(super) fn start(&mut self, at_ns: i64) {
        if let Some(schedule) = &mut self.schedule {
            schedule.start(at_ns);
        }
    }

    /// Returns the next record's due time and advances, if that time is at most `now_ns` and before
    /// `until_ns`.
    #[inline]
    pub(super) fn take_due(&mut self, now_ns: i64, until_ns: i64) -> Option<i64> {
        let schedule = self.schedule.as_mut()?;
        let due_ns = schedule.next_ns();
        if due_ns > now_ns || due_ns >= until_ns {
            return None;
        }
        schedule.advance();
        Some(due_ns)
    }

    /// Counts the remaining records due before `until_ns` as unsent, which is the load generator's fault.
    pub(super) fn abandon_schedule(&mut self, until_ns: i64, now_ns: i64, tally: &mut Tally) {
        while let Some(due_ns) = self.take_due(i64::MAX, until_ns) {
            tally.sent(due_ns, now_ns);
            self.unsent += 1;
        }
    }
}

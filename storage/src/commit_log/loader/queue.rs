//! Decides which frames of one file a pass loads, and keeps them until their logs take them. Does no I/O.
//!
//! The logs that wait come first. The rest of the limit goes to those that are expected next, whose ends are
//! not known yet. Tails are written oldest first, so they get the regions that any log has needed so far.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::commit_log::leftover::{LogKey, Run};
use crate::commit_log::source::{Place, Source};

/// A log takes its frames in portions of about this size, which then count as its own memory.
const PORTION_BYTES: usize = 1 << 20;
/// The memory that a loaded frame takes beside its batches.
const FRAME_OVERHEAD_BYTES: usize = 96;

/// Batches by file position; `None` where a pass failed to read them.
pub(super) type Frames = BTreeMap<u64, Option<Vec<u8>>>;
pub(super) type Plan = Vec<(LogKey, Vec<Place>)>;

#[derive(Default)]
pub(super) struct Queue {
    logs: BTreeMap<LogKey, QueuedLog>,
    /// The lowest rank of a region that a log has needed.
    oldest_rank: Option<usize>,
    turns: u64,
}

#[derive(Default)]
struct QueuedLog {
    runs: Vec<Arc<Run>>,
    /// Orders the logs that were hastened.
    turn: Option<u64>,
    /// Empty unless its replay waits.
    wanted: Vec<Place>,
    frames: Frames,
}

impl Queue {
    pub(super) fn is_empty(&self) -> bool {
        self.logs.is_empty()
    }

    pub(super) fn announce(&mut self, key: LogKey, run: Arc<Run>) {
        self.logs.entry(key).or_default().runs.push(run);
    }

    pub(super) fn hasten(&mut self, key: LogKey) {
        if let Some(log) = self.logs.get_mut(&key) {
            log.turn.get_or_insert(self.turns);
            self.turns += 1;
        }
    }

    pub(super) fn forget(&mut self, key: LogKey) {
        self.logs.remove(&key);
    }

    /// Returns the log's frames if they include the first that is `wanted`. Otherwise the log now waits.
    pub(super) fn take_or_request(
        &mut self,
        source: &Source,
        key: LogKey,
        wanted: &[Place],
    ) -> Option<Frames> {
        let log = self.logs.entry(key).or_default();
        if log.has_first_of(wanted) {
            return self.logs.remove(&key).map(|log| log.frames);
        }
        log.wanted = wanted.to_vec();
        let rank = source.rank(wanted[0]);
        self.oldest_rank = Some(self.oldest_rank.map_or(rank, |oldest| oldest.min(rank)));
        None
    }

    /// Chooses the frames of the next pass, and frees those that no longer fit in the limit.
    pub(super) fn plan(&mut self, source: &Source, limit_bytes: usize) -> Plan {
        let oldest_rank = self.oldest_rank.expect("a log waits");
        let mut logs: Vec<_> = self.logs.iter_mut().filter(|(_, it)| !it.has_first_of(&it.wanted)).collect();
        logs.sort_by_key(|(_, log)| (log.wanted.is_empty(), log.turn.unwrap_or(u64::MAX)));
        let (mut plan, mut ahead, mut bytes, mut kept_bytes) = (Plan::new(), Plan::new(), 0, 0);
        for (key, log) in logs {
            let has_room = bytes < limit_bytes || plan.is_empty();
            let places = if has_room { log.next_places(source, oldest_rank) } else { Vec::new() };
            let size: usize = places.iter().map(memory_bytes).sum();
            bytes += size;
            if log.has_first_of(&places) {
                kept_bytes += size;
                continue;
            }
            log.frames.clear();
            if !places.is_empty() {
                let list = if log.wanted.is_empty() { &mut ahead } else { &mut plan };
                list.push((*key, places));
            }
        }
        // A log that is asked for out of turn should not pay for a pass that gains little.
        if kept_bytes <= limit_bytes / 2 {
            plan.append(&mut ahead);
        }
        plan
    }

    /// Takes the batches that a pass has read, by position.
    pub(super) fn complete(&mut self, plan: Plan, mut read: BTreeMap<u64, Vec<u8>>) {
        for (key, places) in plan {
            if let Some(log) = self.logs.get_mut(&key) {
                log.frames = places.iter().map(|it| (it.position(), read.remove(&it.position()))).collect();
            }
        }
    }
}

impl QueuedLog {
    fn has_first_of(&self, places: &[Place]) -> bool {
        places.first().is_some_and(|first| self.frames.contains_key(&first.position()))
    }

    fn next_places(&self, source: &Source, oldest_rank: usize) -> Vec<Place> {
        if !self.wanted.is_empty() {
            return self.wanted.clone();
        }
        portion(self.runs.iter().flat_map(|run| {
            let places = source.uncached(&run.places);
            &places[places.partition_point(|it| source.rank(*it) < oldest_rank)..]
        }))
    }
}

/// The first of `places`, as many as a log takes at a time.
pub(super) fn portion<'a>(places: impl Iterator<Item = &'a Place>) -> Vec<Place> {
    let (mut portion, mut bytes) = (Vec::new(), 0);
    for place in places {
        portion.push(*place);
        bytes += memory_bytes(place);
        if bytes >= PORTION_BYTES {
            break;
        }
    }
    portion
}

fn memory_bytes(place: &Place) -> usize {
    place.bytes() + FRAME_OVERHEAD_BYTES
}

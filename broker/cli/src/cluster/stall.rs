//! Measures the progress of reassignments, and ends a wait for them that makes none.
#![allow(clippy::disallowed_methods, reason = "commands run without a reactor and read the clock")]

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use client::Client;
use client::admin::cluster::TopicPartition;

use super::moves::Move;
use crate::failure::Failure;

/// Reassignments are stalled after this many times `--timeout` without progress.
const TIMEOUTS_MAX: u32 = 10;
/// The most that a follower fetches at once by default. A throttled one then pauses until it has earned it.
const FETCH_BYTES_MAX: u64 = 10 << 20;

pub(super) struct StallWatch {
    limit: Duration,
    /// The number of running moves and the size of their replicas, and since when they have had these values.
    last: ((usize, u64), Instant),
}

impl StallWatch {
    /// `throttle` is in bytes per second.
    pub(super) fn new(timeout: Duration, throttle: Option<u64>) -> Self {
        let pause = Duration::from_secs(throttle.map_or(0, |rate| FETCH_BYTES_MAX / rate));
        Self { limit: timeout * TIMEOUTS_MAX + pause, last: ((0, 0), Instant::now()) }
    }

    /// Returns how many of the planned bytes the moves have copied. Fails if they are stalled. `running` is
    /// the number of moves that are still in progress.
    pub(super) fn sample(
        &mut self,
        client: &mut Client,
        moves: &[Move],
        running: usize,
    ) -> Result<u64, Failure> {
        let (copied, size) = measure(client, moves);
        if !self.is_stalled((running, size), Instant::now()) {
            return Ok(copied);
        }
        let text = format!("the reassignments have made no progress for {} s", self.limit.as_secs());
        Err(Failure::failed(text).hint(
            "they stay in progress; see `millstream cluster status` and the logs of the target brokers, or \
             cancel them with `millstream cluster move --cancel`",
        ))
    }

    fn is_stalled(&mut self, state: (usize, u64), now: Instant) -> bool {
        if state != self.last.0 {
            self.last = (state, now);
        }
        now.duration_since(self.last.1) >= self.limit
    }
}

/// Returns the size of the new replicas up to their planned size, and the full size of all replicas that are
/// being copied. A broker that does not respond counts as zero.
fn measure(client: &mut Client, moves: &[Move]) -> (u64, u64) {
    let mut targets: BTreeMap<i32, BTreeMap<TopicPartition, u64>> = BTreeMap::new();
    for it in moves {
        let in_other_directory = it.log_dirs.keys().map(|id| (*id, 0));
        for (id, bytes) in in_other_directory.chain(it.added_brokers().map(|id| (id, it.bytes))) {
            targets.entry(id).or_default().insert(it.topic_partition(), bytes);
        }
    }
    let (mut copied, mut size) = (0, 0);
    for (broker, planned) in targets {
        let dirs = client.log_dirs_of(broker, Some(&Vec::from_iter(planned.keys().cloned())));
        for topic in dirs.unwrap_or_default().into_iter().flat_map(|dir| dir.topics) {
            for it in &topic.partitions {
                let Some(planned) = planned.get(&(topic.name.clone(), it.partition_index)) else { continue };
                let bytes = u64::try_from(it.partition_size).unwrap_or(0);
                copied += bytes.min(*planned);
                size += bytes;
            }
        }
    }
    (copied, size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_progress_restarts_the_limit_and_a_low_throttle_extends_it() {
        let started = Instant::now();
        let at = |seconds| started + Duration::from_secs(seconds);
        let mut watch = StallWatch::new(Duration::from_secs(30), None);
        let samples =
            [(0, (2, 0)), (299, (2, 0)), (300, (2, 5)), (599, (1, 5)), (898, (1, 5)), (899, (1, 5))];
        let stalled = samples.map(|(seconds, state)| watch.is_stalled(state, at(seconds)));
        assert_eq!(stalled, [false, false, false, false, false, true]);
        assert_eq!(StallWatch::new(Duration::from_secs(30), Some(10 << 10)).limit.as_secs(), 300 + 1024);
    }
}

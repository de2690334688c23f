//! Tracks the topics and the ranges of offsets that are left to read, and fetches them.
#![allow(clippy::disallowed_methods, reason = "commands run without a reactor and read the clock")]

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::ops::ControlFlow;
use std::rc::Rc;
use std::time::{Duration, Instant};
use std::{mem, thread};

use client::Client;
use client::admin::groups::CommittedOffsets;
use client::admin::{EARLIEST, Isolation, LATEST, Retries, Topic};
use client::error::ClientError;
pub(super) use client::fetch::Consumed;
use client::fetch::{FetchPosition, FetchSettings, Fetched, Round};
use client::group::Assignment;
use protocol::records::compression::Decompressor;

use super::subscription::Subscription;
use crate::DECOMPRESSED_BYTES_MAX;
use crate::bounds::{Bounds, Range};
use crate::failure::Failure;
use crate::interrupt::CHECK_INTERVAL;

/// A callback that processes a record and returns whether to continue.
pub(super) type RecordHandler<'t> = dyn FnMut(&Consumed<'_>) -> Result<ControlFlow<()>, Failure> + 't;

pub struct Reader {
    subscription: Subscription,
    bounds: Bounds,
    isolation: Isolation,
    sources: BTreeMap<Rc<str>, Source>,
    /// Whether a group decides which partitions are read.
    is_assigned: bool,
    /// `None` if the metadata is suspected to be stale.
    refreshed_at: Option<Instant>,
    decompressor: Decompressor,
    /// Present from the first of consecutive failed rounds.
    retries: Option<Retries>,
}

/// A topic that is being read.
struct Source {
    topic: Topic,
    /// The ranges of the partitions that existed when the command started.
    initial: BTreeMap<i32, Range>,
    /// What is left of the partitions to read.
    ranges: BTreeMap<i32, Range>,
}

const WAIT_MS: i32 = 500;
const FETCH_BYTES_MAX: i32 = 32 << 20;
const PARTITION_BYTES_MAX: i32 = 4 << 20;
pub(super) const CORRUPTION_HINT: &str = "run `millstream log verify DATA_DIR` on the broker's host to check whether the data on disk is corrupt too";

impl Reader {
    pub fn open(
        client: &mut Client,
        subscription: Subscription,
        bounds: Bounds,
        isolation: Isolation,
    ) -> Result<Self, Failure> {
        let sources: BTreeMap<Rc<str>, Source> = client.retry(|client| {
            let mut sources = BTreeMap::new();
            for topic in subscription.topics(client)? {
                let partitions: Vec<i32> = topic.partitions.iter().map(|it| it.index).collect();
                let initial = bounds.resolve(client, &topic, &partitions, isolation)?;
                sources
                    .insert(topic.name.as_str().into(), Source { topic, ranges: initial.clone(), initial });
            }
            Ok(sources)
        })?;
        if sources.is_empty() {
            subscription.report_no_match(bounds.has_stop())?;
        }
        for (name, source) in &sources {
            subscription.check_partitions(&source.topic)?;
            for (index, Range { next, .. }) in &source.ranges {
                if let Some(requested) = bounds.exact().filter(|requested| requested != next) {
                    let why = if requested < *next { "has been deleted" } else { "is beyond the end" };
                    print_notice(&format!("{name} [{index}]: offset {requested} {why}; starting at {next}"));
                }
            }
        }
        let (refreshed_at, decompressor) = (Some(Instant::now()), Decompressor::new());
        let (is_assigned, retries) = (false, None);
        Ok(Self {
            subscription,
            bounds,
            isolation,
            sources,
            is_assigned,
            refreshed_at,
            decompressor,
            retries,
        })
    }

    pub(super) fn topic_names(&self) -> Vec<String> {
        self.sources.keys().map(|name| name.to_string()).collect()
    }

    /// Whether there are records left to read, now or in the future.
    pub(super) fn has_more(&self) -> bool {
        !self.bounds.has_stop() || self.ranges().any(Range::is_wanted)
    }

    /// Whether the last round failed for some partition.
    pub(super) fn is_retrying(&self) -> bool {
        self.retries.is_some()
    }

    /// Returns the number of offsets before the stop position, or `None` if there is no stop position.
    pub(super) fn offsets_left(&self) -> Option<u64> {
        let left = |range: &Range| u64::try_from(range.stop? - range.next).ok();
        self.bounds.has_stop().then(|| self.ranges().filter_map(left).sum())
    }

    /// Reads only these partitions from now on. Returns the offsets at which they start.
    pub(super) fn assign(&mut self, assignment: &Assignment) -> CommittedOffsets {
        self.is_assigned = true;
        let mut offsets = CommittedOffsets::new();
        for (name, source) in &mut self.sources {
            source.ranges.clear();
            for (&index, committed) in assignment.get(&**name).into_iter().flatten() {
                let range = source.initial.get(&index).copied().unwrap_or(self.bounds.of_new_partition());
                let next = committed.unwrap_or(range.next);
                source.ranges.insert(index, Range { next, ..range });
                offsets.entry(name.to_string()).or_default().insert(index, next);
            }
        }
        offsets
    }

    /// Looks for new leaders, partitions and topics, if the metadata is older than `age_max` or stale.
    pub(super) fn refresh_after(
        &mut self,
        client: &mut Client,
        age_max: Duration,
    ) -> Result<(), ClientError> {
        if self.refreshed_at.is_some_and(|at| at.elapsed() < age_max) {
            return Ok(());
        }
        let topics = client.retry(|client| self.subscription.topics(client))?;
        self.refreshed_at = Some(Instant::now());
        let (mut known, whole) = (mem::take(&mut self.sources), self.bounds.of_new_partition());
        for topic in topics {
            let (initial, mut ranges) = match known.remove(topic.name.as_str()) {
                Some(old) if old.topic.id == topic.id => (old.initial, old.ranges),
                Some(old) => {
                    print_notice(&format!("topic {} was deleted and created again", topic.name));
                    (BTreeMap::new(), restart(old.ranges, &topic, whole))
                }
                None => (BTreeMap::new(), BTreeMap::new()),
            };
            if !self.is_assigned {
                for partition in &topic.partitions {
                    ranges.entry(partition.index).or_insert(whole);
                }
            }
            self.sources.insert(topic.name.as_str().into(), Source { topic, initial, ranges });
        }
        Ok(())
    }

    /// Fetches once from every leader, waiting up to half a second for new records. Retriable errors are
    /// returned only after they have lasted for the client's timeout.
    pub(super) fn fetch(&mut self, client: &mut Client) -> Result<Vec<Fetched>, ClientError> {
        let positions = self.positions();
        if positions.is_empty() && !self.bounds.has_stop() {
            thread::sleep(CHECK_INTERVAL);
        }
        let settings = FetchSettings {
            wait_ms: WAIT_MS,
            bytes_max: FETCH_BYTES_MAX,
            partition_bytes_max: PARTITION_BYTES_MAX,
            isolation: self.isolation,
        };
        let Round { fetched, out_of_range, mut errors, .. } = client.fetch(&positions, settings);
        for (name, index) in out_of_range {
            let Some(Source { topic, ranges, .. }) = self.sources.get_mut(name.as_str()) else { continue };
            errors.extend(ranges.get_mut(&index).and_then(|range| reset(client, topic, index, range).err()));
        }
        let Some(error) = errors.into_iter().min_by_key(ClientError::is_retriable) else {
            // Between two errors, a broker that retries a download responds without records.
            if fetched.iter().any(|it| !it.batches().is_empty()) || !fetched.iter().any(Fetched::is_delayed) {
                self.retries = None;
            }
            return Ok(fetched);
        };
        self.refreshed_at = None;
        let retries = self.retries.get_or_insert_with(|| Retries::new(client.timeout()));
        if error.is_retriable() && retries.wait() { Ok(fetched) } else { Err(error) }
    }

    /// Passes the records to `handler`. Unless it stops early, returns the partition's next offset.
    pub(super) fn read(
        &mut self,
        fetched: &Fetched,
        handler: &mut RecordHandler<'_>,
    ) -> Result<ControlFlow<(), i64>, Failure> {
        let source = self.sources.get_mut(fetched.topic.as_str());
        let range = source.and_then(|it| it.ranges.get_mut(&fetched.partition()));
        let range = range.expect("the ranges do not change between a fetch and its reads");
        let stop = range.stop.unwrap_or(i64::MAX);
        let flow =
            fetched.read(stop, &mut self.decompressor, DECOMPRESSED_BYTES_MAX, |it| match handler(it) {
                Ok(ControlFlow::Continue(())) => ControlFlow::Continue(()),
                stopped => ControlFlow::Break(stopped),
            });
        match flow.map_err(|error| Failure::failed(error.to_string()).hint(CORRUPTION_HINT))? {
            ControlFlow::Break(stopped) => stopped.map(|_| ControlFlow::Break(())),
            ControlFlow::Continue(next) => {
                range.next = next;
                Ok(ControlFlow::Continue(next))
            }
        }
    }

    fn ranges(&self) -> impl Iterator<Item = &Range> {
        self.sources.values().flat_map(|source| source.ranges.values())
    }

    fn positions(&self) -> Vec<FetchPosition<'_>> {
        let mut positions = Vec::new();
        for Source { topic, ranges, .. } in self.sources.values() {
            let wanted = ranges.iter().filter(|(_, range)| range.is_wanted());
            positions.extend(wanted.map(|(&partition, it)| FetchPosition {
                topic,
                partition,
                offset: it.next,
            }));
        }
        positions
    }
}

/// Returns the ranges in a topic that was created again, possibly with fewer partitions.
fn restart(mut ranges: BTreeMap<i32, Range>, topic: &Topic, whole: Range) -> BTreeMap<i32, Range> {
    ranges.retain(|index, _| topic.partition(*index).is_some());
    ranges.values_mut().for_each(|range| *range = whole);
    ranges
}

/// Resets an out-of-range position. Retention has deleted the offset, or a new leader never had it.
fn reset(client: &mut Client, topic: &Topic, index: i32, range: &mut Range) -> Result<(), ClientError> {
    let mut offset_at = |end| {
        let mut found = client.offsets(topic, &[(index, end)], Isolation::ReadUncommitted);
        found.remove(&index).expect("the result has an entry for every requested partition")
    };
    let (earliest, latest, lost) = (offset_at(EARLIEST)?, offset_at(LATEST)?, range.next);
    range.next = lost.clamp(earliest, latest.max(earliest));
    let why = if lost < earliest { "was deleted meanwhile" } else { "is beyond the end" };
    print_notice(&format!("{} [{index}]: offset {lost} {why}; continuing at {}", topic.name, range.next));
    Ok(())
}

/// Prints a notice to standard error, so that it does not mix with the records.
pub fn print_notice(text: &str) {
    let _ = writeln!(io::stderr(), "millstream: {text}");
}

#[cfg(test)]
mod tests {
    use client::admin::Partition;

    use super::*;

    #[test]
    fn partitions_that_a_recreated_topic_lacks_are_dropped() {
        let (replicas, isr, offline) = Default::default();
        let partitions = vec![Partition { index: 0, leader: None, leader_epoch: 0, replicas, isr, offline }];
        let topic = Topic { name: "t".to_owned(), id: Default::default(), is_internal: false, partitions };
        let [old, whole] = [7, 0].map(|next| Range { next, stop: None });
        assert_eq!(restart([(0, old), (1, old)].into(), &topic, whole), BTreeMap::from([(0, whole)]));
    }
}

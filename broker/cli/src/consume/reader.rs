//! Reads partitions from their leaders in rounds. Each round sends one Fetch request to every leader, and the
//! caller then reads the records of the responses.
#![allow(clippy::disallowed_methods, reason = "commands run without a reactor and read the clock")]

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::ops::ControlFlow;
use std::rc::Rc;
use std::time::{Duration, Instant};
use std::{mem, thread};

use client::admin::groups::CommittedOffsets;
use client::admin::{Backoff, Client, EARLIEST, Isolation, LATEST, Topic};
use client::error::ClientError;
use client::group::Assignment;
use protocol::error_code::ErrorCode;
use protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use protocol::messages::{FetchRequest, FetchResponse};
use protocol::records::aborted::AbortedFilter;
use protocol::records::batch::BatchView;
use protocol::records::compression::Decompressor;
use protocol::records::legacy::entries;
use protocol::records::record::Record;

use super::subscription::Subscription;
use crate::DECOMPRESSED_BYTES_MAX;
use crate::bounds::{Bounds, Range};
use crate::failure::Failure;
use crate::interrupt::CHECK_INTERVAL;

/// A record and where it came from.
pub(super) struct Consumed<'a> {
    pub(super) partition: i32,
    pub(super) leader: i32,
    pub(super) offset: i64,
    pub(super) timestamp: i64,
    pub(super) is_log_append_time: bool,
    pub(super) record: &'a Record<'a>,
}

/// A callback that processes a record and returns whether to continue.
pub(super) type RecordHandler<'t> = dyn FnMut(&Consumed<'_>) -> Result<ControlFlow<()>, Failure> + 't;

/// One partition of a Fetch response.
pub(super) struct Fetched {
    pub(super) topic: Rc<str>,
    leader: i32,
    range: Range,
    response: PartitionData,
}

pub(super) struct Reader {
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
    backoff: Option<Backoff>,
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
/// The first Fetch version that identifies topics by ID.
const FETCH_IDS_FROM: i16 = 13;
/// The session epoch for a full fetch request without a fetch session.
const NO_SESSION_EPOCH: i32 = -1;

impl Reader {
    pub(super) fn open(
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
        if sources.is_empty() && bounds.has_stop() {
            return Err(Failure::failed(subscription.describe_no_match())
                .hint("list the topics with `millstream topic list`; `.*` matches the rest of a name"));
        } else if sources.is_empty() {
            print_notice(&format!("{}; waiting for one", subscription.describe_no_match()));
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
        let (is_assigned, backoff) = (false, None);
        Ok(Self {
            subscription,
            bounds,
            isolation,
            sources,
            is_assigned,
            refreshed_at,
            decompressor,
            backoff,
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
        self.backoff.is_some()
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
        let (mut fetched, mut errors, mut in_flight) = (Vec::new(), Vec::new(), Vec::new());
        let versions = self.sources.values().map(|source| source.topic.version_max(FETCH_IDS_FROM));
        let version_max = versions.min().unwrap_or(i16::MAX);
        for (leader, topics) in self.by_leader(&mut errors) {
            match client.send(leader, &self.request(topics), version_max) {
                Ok(pending) => in_flight.push((leader, pending)),
                Err(error) => errors.push(error),
            }
        }
        if in_flight.is_empty() && !self.bounds.has_stop() {
            thread::sleep(CHECK_INTERVAL);
        }
        let mut responses = Vec::new();
        for (leader, pending) in in_flight {
            match client.receive::<FetchResponse>(leader, &pending) {
                Ok(response) => responses.push((leader, response)),
                Err(error) => errors.push(error),
            }
        }
        for (leader, response) in responses {
            let what = || format!("cannot consume from node {leader}");
            errors.extend(ClientError::check(response.error_code, None, what).err());
            for topic in response.responses {
                fetched.extend(self.accept(client, leader, topic, &mut errors));
            }
        }
        let Some(error) = errors.into_iter().min_by_key(ClientError::is_retriable) else {
            self.backoff = None;
            return Ok(fetched);
        };
        self.refreshed_at = None;
        let backoff = self.backoff.get_or_insert_with(|| Backoff::new(client.timeout()));
        if error.is_retriable() && backoff.wait() { Ok(fetched) } else { Err(error) }
    }

    /// Passes the records to `handler`. Unless it stops early, returns the partition's next offset.
    pub(super) fn read(
        &mut self,
        fetched: &Fetched,
        handler: &mut RecordHandler<'_>,
    ) -> Result<ControlFlow<(), i64>, Failure> {
        let records = fetched.response.records.as_deref().unwrap_or_default();
        let mut aborted =
            AbortedFilter::new(fetched.response.aborted_transactions.as_deref().unwrap_or_default());
        let mut range = fetched.range;
        for entry in entries(records) {
            let entry = entry.map_err(|error| fetched.corruption_error(range.next, &error))?;
            let batch = entry.batch();
            let is_hidden = match self.isolation {
                Isolation::ReadCommitted => aborted.should_skip(&batch),
                Isolation::ReadUncommitted => batch.is_control(),
            };
            // A response starts with the batch that contains the offset, so it may include earlier offsets.
            if batch.last_offset() < range.next || !range.is_wanted() {
                continue;
            }
            batch.verify_crc().map_err(|error| fetched.corruption_error(range.next, &error))?;
            if !is_hidden && self.read_batch(fetched, range, &batch, handler)?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
            range.next = batch.next_offset().min(range.stop.unwrap_or(i64::MAX));
        }
        if !records.is_empty() && range.next == fetched.range.next {
            return Err(fetched.corruption_error(range.next, &"the broker returned no complete batch"));
        }
        if let Some(source) = self.sources.get_mut(&fetched.topic) {
            source.ranges.insert(fetched.partition(), range);
        }
        Ok(ControlFlow::Continue(range.next))
    }

    fn ranges(&self) -> impl Iterator<Item = &Range> {
        self.sources.values().flat_map(|source| source.ranges.values())
    }

    fn by_leader(&self, errors: &mut Vec<ClientError>) -> BTreeMap<i32, Vec<FetchTopic>> {
        let mut by_leader: BTreeMap<i32, Vec<FetchTopic>> = BTreeMap::new();
        for Source { topic, ranges, .. } in self.sources.values() {
            let mut of_topic: BTreeMap<i32, Vec<FetchPartition>> = BTreeMap::new();
            for (index, range) in ranges.iter().filter(|(_, range)| range.is_wanted()) {
                match topic.leader(*index) {
                    Ok(leader) => of_topic.entry(leader).or_default().push(FetchPartition {
                        partition: *index,
                        fetch_offset: range.next,
                        partition_max_bytes: PARTITION_BYTES_MAX,
                        ..Default::default()
                    }),
                    Err(error) => errors.push(error),
                }
            }
            for (leader, partitions) in of_topic {
                let topic = FetchTopic { topic: topic.name.clone(), topic_id: topic.id, partitions };
                by_leader.entry(leader).or_default().push(topic);
            }
        }
        by_leader
    }

    fn request(&self, topics: Vec<FetchTopic>) -> FetchRequest {
        FetchRequest {
            max_wait_ms: WAIT_MS,
            min_bytes: 1,
            max_bytes: FETCH_BYTES_MAX,
            isolation_level: self.isolation.level(),
            session_epoch: NO_SESSION_EPOCH,
            topics,
            ..Default::default()
        }
    }

    /// Returns the partitions of a topic's response that have no error.
    fn accept(
        &mut self,
        client: &mut Client,
        leader: i32,
        response: FetchableTopicResponse,
        errors: &mut Vec<ClientError>,
    ) -> Vec<Fetched> {
        let is_same = |topic: &Topic| match response.topic_id.is_zero() {
            true => topic.name == response.topic,
            false => topic.id == response.topic_id,
        };
        let mut fetched = Vec::new();
        let Some((name, source)) = self.sources.iter_mut().find(|(_, source)| is_same(&source.topic)) else {
            return fetched;
        };
        for response in response.partitions {
            let index = response.partition_index;
            let Some(range) = source.ranges.get_mut(&index) else { continue };
            let what = || format!("cannot consume {name} [{index}]");
            match ErrorCode(response.error_code) {
                ErrorCode::NONE => {
                    fetched.push(Fetched { topic: name.clone(), leader, range: *range, response })
                }
                ErrorCode::OFFSET_OUT_OF_RANGE => {
                    errors.extend(reset(client, &source.topic, index, range).err())
                }
                code => errors.push(ClientError::Rejected { what: what(), code, message: None }),
            }
        }
        fetched
    }

    fn read_batch(
        &mut self,
        fetched: &Fetched,
        range: Range,
        batch: &BatchView<'_>,
        handler: &mut RecordHandler<'_>,
    ) -> Result<ControlFlow<()>, Failure> {
        let records = batch.records(&mut self.decompressor, DECOMPRESSED_BYTES_MAX);
        for record in records.map_err(|error| fetched.corruption_error(range.next, &error))? {
            let record = record.map_err(|error| fetched.corruption_error(range.next, &error))?;
            let offset = batch.offset_of(&record);
            if offset < range.next || range.stop.is_some_and(|stop| offset >= stop) {
                continue;
            }
            let flow = handler(&Consumed {
                partition: fetched.partition(),
                leader: fetched.leader,
                offset,
                timestamp: batch.timestamp_of(&record),
                is_log_append_time: batch.has_log_append_time(),
                record: &record,
            })?;
            if flow.is_break() {
                return Ok(flow);
            }
        }
        Ok(ControlFlow::Continue(()))
    }
}

impl Fetched {
    pub(super) fn partition(&self) -> i32 {
        self.response.partition_index
    }

    fn corruption_error(&self, offset: i64, why: &dyn std::fmt::Display) -> Failure {
        Failure::failed(format!("{} [{}] from offset {offset}: {why}", self.topic, self.partition())).hint(
            "run `millstream log verify DATA_DIR` on the broker's host to check whether the data on disk is \
             corrupt too",
        )
    }
}

/// Returns the ranges in a topic that was created again, possibly with fewer partitions.
fn restart(old: BTreeMap<i32, Range>, topic: &Topic, whole: Range) -> BTreeMap<i32, Range> {
    old.into_keys().filter(|index| topic.partition(*index).is_some()).map(|index| (index, whole)).collect()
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
pub(super) fn print_notice(text: &str) {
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

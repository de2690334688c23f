//! Reads partitions from their leaders in rounds. Each round sends one Fetch request to every leader and then
//! processes the responses.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::ops::ControlFlow;

use client::admin::{Backoff, Client, EARLIEST, IfMissing, Isolation, LATEST, Topic};
use client::error::ClientError;
use protocol::error_code::ErrorCode;
use protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use protocol::messages::fetch_response::PartitionData;
use protocol::messages::{FetchRequest, FetchResponse};
use protocol::records::aborted::AbortedFilter;
use protocol::records::batch::BatchView;
use protocol::records::compression::Decompressor;
use protocol::records::legacy::entries;
use protocol::records::record::Record;

use crate::DECOMPRESSED_BYTES_MAX;
use crate::bounds::{Bounds, Range};
use crate::failure::Failure;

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

pub(super) struct Reader {
    client: Client,
    topic: Topic,
    isolation: Isolation,
    ranges: BTreeMap<i32, Range>,
    decompressor: Decompressor,
    /// The retry backoff, reset after each successful round.
    backoff: Backoff,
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
        mut client: Client,
        topic: Topic,
        partitions: &[i32],
        bounds: &Bounds,
        isolation: Isolation,
    ) -> Result<Self, Failure> {
        let name = topic.name.clone();
        let (topic, ranges) = client.retry(|client| {
            let topic = client.topic(&name, IfMissing::Fail)?;
            let ranges = bounds.resolve(client, &topic, partitions, isolation)?;
            Ok((topic, ranges))
        })?;
        for (index, range) in &ranges {
            if let Some(requested) = bounds.exact().filter(|requested| *requested != range.next) {
                let why = if requested < range.next { "has been deleted" } else { "is beyond the end" };
                print_notice(&format!(
                    "{name} [{index}]: offset {requested} {why}; starting at {}",
                    range.next
                ));
            }
        }
        let backoff = Backoff::new(client.timeout());
        Ok(Self { client, topic, isolation, ranges, decompressor: Decompressor::new(), backoff })
    }

    /// Whether any partition has records left to read, now or in the future.
    pub(super) fn has_more(&self) -> bool {
        self.ranges.values().any(is_wanted)
    }

    /// Returns the number of offsets before the stop position, or `None` if there is no stop position.
    pub(super) fn offsets_left(&self) -> Option<u64> {
        let left = |range: &Range| Some(u64::try_from(range.stop? - range.next).unwrap_or(0));
        self.ranges.values().map(left).sum()
    }

    /// Fetches once from every leader, waiting up to half a second for new records.
    pub(super) fn poll(&mut self, handler: &mut RecordHandler<'_>) -> Result<(), Failure> {
        match self.try_poll(handler)? {
            Ok(()) => {
                self.backoff = Backoff::new(self.client.timeout());
                Ok(())
            }
            Err(error) if error.is_retriable() && self.backoff.wait() => {
                match self.client.topic(&self.topic.name, IfMissing::Fail) {
                    Ok(topic) => self.topic = topic,
                    Err(error) if error.is_retriable() => {}
                    Err(error) => return Err(error.into()),
                }
                Ok(())
            }
            Err(error) => Err(error.into()),
        }
    }

    /// The outer error is fatal. The inner error may be retriable.
    fn try_poll(&mut self, handler: &mut RecordHandler<'_>) -> Result<Result<(), ClientError>, Failure> {
        let mut failed = Ok(());
        let mut in_flight = Vec::new();
        for (leader, partitions) in self.by_leader(&mut failed) {
            let request = self.request(&partitions);
            match self.client.send(leader, &request, self.topic.version_max(FETCH_IDS_FROM)) {
                Ok(pending) => in_flight.push((leader, pending)),
                Err(error) => failed = Err(error),
            }
        }
        for (leader, pending) in in_flight {
            let response: FetchResponse = match self.client.receive(leader, &pending) {
                Ok(response) => response,
                Err(error) => {
                    failed = Err(error);
                    continue;
                }
            };
            let what = || format!("cannot consume from node {leader}");
            failed = failed.and(ClientError::check(response.error_code, None, what));
            for partition in response.responses.into_iter().flat_map(|topic| topic.partitions) {
                match self.process_partition(leader, &partition, handler)? {
                    Ok(ControlFlow::Continue(())) => {}
                    Ok(ControlFlow::Break(())) => return Ok(Ok(())),
                    Err(error) => failed = Err(error),
                }
            }
        }
        Ok(failed)
    }

    fn by_leader(&self, failed: &mut Result<(), ClientError>) -> BTreeMap<i32, Vec<FetchPartition>> {
        let mut by_leader: BTreeMap<i32, Vec<FetchPartition>> = BTreeMap::new();
        for (index, range) in self.ranges.iter().filter(|(_, range)| is_wanted(range)) {
            match self.topic.leader(*index) {
                Ok(leader) => by_leader.entry(leader).or_default().push(FetchPartition {
                    partition: *index,
                    fetch_offset: range.next,
                    partition_max_bytes: PARTITION_BYTES_MAX,
                    ..Default::default()
                }),
                Err(error) => *failed = Err(error),
            }
        }
        by_leader
    }

    fn request(&self, partitions: &[FetchPartition]) -> FetchRequest {
        FetchRequest {
            max_wait_ms: WAIT_MS,
            min_bytes: 1,
            max_bytes: FETCH_BYTES_MAX,
            isolation_level: self.isolation.level(),
            session_epoch: NO_SESSION_EPOCH,
            topics: vec![FetchTopic {
                topic: self.topic.name.clone(),
                topic_id: self.topic.id,
                partitions: partitions.to_vec(),
            }],
            ..Default::default()
        }
    }

    fn process_partition(
        &mut self,
        leader: i32,
        response: &PartitionData,
        handler: &mut RecordHandler<'_>,
    ) -> Result<Result<ControlFlow<()>, ClientError>, Failure> {
        let index = response.partition_index;
        if ErrorCode(response.error_code) == ErrorCode::OFFSET_OUT_OF_RANGE {
            return Ok(self.reset_position(index).map(ControlFlow::Continue));
        }
        let what = || format!("cannot consume {} [{index}]", self.topic.name);
        if let Err(error) = ClientError::check(response.error_code, None, what) {
            return Ok(Err(error));
        }
        let Some(mut range) = self.ranges.get(&index).copied() else {
            return Ok(Ok(ControlFlow::Continue(())));
        };
        let records = response.records.as_deref().unwrap_or_default();
        let mut aborted = AbortedFilter::new(response.aborted_transactions.as_deref().unwrap_or_default());
        let before = range.next;
        for entry in entries(records) {
            let entry = entry.map_err(|error| self.corruption_error_at(index, range.next, &error))?;
            let batch = entry.batch();
            let flow = self.process_batch(leader, index, &mut range, &batch, &mut aborted, handler)?;
            if flow.is_break() {
                return Ok(Ok(flow));
            }
        }
        self.ranges.insert(index, range);
        if !records.is_empty() && range.next == before {
            return Err(self.corruption_error_at(index, before, &"the broker returned no complete batch"));
        }
        Ok(Ok(ControlFlow::Continue(())))
    }

    fn process_batch(
        &mut self,
        leader: i32,
        partition: i32,
        range: &mut Range,
        batch: &BatchView<'_>,
        aborted: &mut AbortedFilter,
        handler: &mut RecordHandler<'_>,
    ) -> Result<ControlFlow<()>, Failure> {
        let is_hidden = match self.isolation {
            Isolation::ReadCommitted => aborted.should_skip(batch),
            Isolation::ReadUncommitted => batch.is_control(),
        };
        // A fetch response starts with the batch that contains the offset, so it may include earlier offsets.
        if batch.last_offset() < range.next {
            return Ok(ControlFlow::Continue(()));
        }
        let (name, from) = (&self.topic.name, range.next);
        batch.verify_crc().map_err(|error| corruption_error(name, partition, from, &error))?;
        if !is_hidden {
            let records = batch.records(&mut self.decompressor, DECOMPRESSED_BYTES_MAX);
            for record in records.map_err(|error| corruption_error(name, partition, from, &error))? {
                let record = record.map_err(|error| corruption_error(name, partition, from, &error))?;
                let offset = batch.offset_of(&record);
                if offset < range.next || range.stop.is_some_and(|stop| offset >= stop) {
                    continue;
                }
                let flow = handler(&Consumed {
                    partition,
                    leader,
                    offset,
                    timestamp: batch.timestamp_of(&record),
                    is_log_append_time: batch.has_log_append_time(),
                    record: &record,
                })?;
                if flow.is_break() {
                    return Ok(flow);
                }
            }
        }
        range.next = batch.next_offset();
        Ok(ControlFlow::Continue(()))
    }

    /// Resets an out-of-range position. Retention has deleted the offset, or a new leader never had it.
    fn reset_position(&mut self, index: i32) -> Result<(), ClientError> {
        let end = |client: &mut Client, topic: &Topic, end| {
            let mut found = client.offsets(topic, &[(index, end)], Isolation::ReadUncommitted);
            found.remove(&index).expect("the result has an entry for every requested partition")
        };
        let earliest = end(&mut self.client, &self.topic, EARLIEST)?;
        let latest = end(&mut self.client, &self.topic, LATEST)?;
        let Some(range) = self.ranges.get_mut(&index) else { return Ok(()) };
        let lost = range.next;
        range.next = lost.clamp(earliest, latest.max(earliest));
        let why = if lost < earliest { "was deleted meanwhile" } else { "is beyond the end" };
        print_notice(&format!(
            "{} [{index}]: offset {lost} {why}; continuing at {}",
            self.topic.name, range.next
        ));
        Ok(())
    }

    fn corruption_error_at(&self, partition: i32, offset: i64, why: &dyn std::fmt::Display) -> Failure {
        corruption_error(&self.topic.name, partition, offset, why)
    }
}

fn is_wanted(range: &Range) -> bool {
    range.stop.is_none_or(|stop| range.next < stop)
}

fn corruption_error(topic: &str, partition: i32, offset: i64, why: &dyn std::fmt::Display) -> Failure {
    Failure::failed(format!("{topic} [{partition}] from offset {offset}: {why}")).hint(
        "run `millstream log verify DATA_DIR` on the broker's host to check whether the data on disk is \
         corrupt too",
    )
}

/// Prints a notice to standard error, so that it does not mix with the records.
fn print_notice(text: &str) {
    let _ = writeln!(io::stderr(), "millstream: {text}");
}

//! A consumer of some partitions: it keeps their positions, follows their leaders, and recovers from offsets
//! that are out of range and from topics that were created again. It buffers no records.
#![allow(clippy::disallowed_methods, reason = "runs without a reactor, so it may block and read the clock")]

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::{Duration, Instant};
use std::{mem, thread};

use protocol::error_code::ErrorCode;
use protocol::records::compression::Decompressor;

use crate::Client;
use crate::admin::cluster::TopicPartition;
use crate::admin::{EARLIEST, Isolation, LATEST, Topic};
use crate::error::ClientError;
use crate::fetch::{Consumed, FetchPosition, FetchSettings, Fetched, UnreadableBatch, Watch};

mod positions;

pub use positions::Positions;

/// How long to wait between rounds while [`Consumer::is_failing`].
pub const RETRY_BACKOFF: Duration = Duration::from_millis(100);
const WITHHELD_BYTES_MAX: i32 = 4 << 20;

/// Where to continue without a valid position.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Reset {
    Earliest,
    Latest,
    Never,
    /// At the start or the end of the log, whichever is nearer.
    Nearest,
}

pub struct Consumer {
    pub positions: Positions,
    isolation: Isolation,
    reset: Reset,
    topics: BTreeMap<String, Topic>,
    is_metadata_stale: bool,
    /// Counts rounds, so that each partition is the first in turn.
    turn: usize,
    failing_since: Option<Instant>,
    throttle: Duration,
    jumps: Vec<Jump>,
}

/// A change of position that the caller did not request.
pub enum Jump {
    /// Retention has deleted the offset, or a new leader never had it.
    OutOfRange { partition: TopicPartition, from: i64, to: i64 },
    /// `had_unread` means that a partition of the old topic had not reached its stop offset.
    Recreated { topic: String, had_unread: bool },
}

/// What one round has found.
pub struct Poll {
    pub fetched: Vec<Fetched>,
    pub jumps: Vec<Jump>,
    /// A retriable error appears only after it has lasted for the client's timeout.
    pub error: Option<ClientError>,
}

impl Consumer {
    pub fn new(isolation: Isolation, reset: Reset) -> Self {
        let (positions, topics, turn, failing_since, throttle, jumps) = Default::default();
        Self {
            positions,
            isolation,
            reset,
            topics,
            is_metadata_stale: true,
            turn,
            failing_since,
            throttle,
            jumps,
        }
    }

    /// Reads only these partitions, from their committed offsets. One that it has keeps its position.
    pub fn assign(&mut self, partitions: BTreeMap<TopicPartition, Option<i64>>) {
        self.positions.retain_known(|partition| partitions.contains_key(partition));
        let kept: BTreeSet<&String> = self.positions.partitions().map(|(topic, _)| topic).collect();
        self.topics.retain(|name, _| kept.contains(name));
        partitions.into_iter().for_each(|(partition, committed)| self.positions.add(partition, committed));
        self.is_metadata_stale = true;
    }

    /// Takes the current metadata of all its topics.
    pub fn set_topics(&mut self, topics: Vec<Topic>) {
        for topic in topics {
            // The offsets of a deleted topic mean nothing in a new one with its name.
            if self.topics.get(&topic.name).is_some_and(|old| old.id != topic.id) {
                let had_unread = self.positions.restart(&topic.name);
                self.jumps.push(Jump::Recreated { topic: topic.name.clone(), had_unread });
            }
            self.topics.insert(topic.name.clone(), topic);
        }
        self.is_metadata_stale = false;
    }

    /// Moves to a ListOffsets timestamp, or to the end if no record is that recent.
    pub fn seek_to_time(
        &mut self,
        client: &mut Client,
        partition: &TopicPartition,
        timestamp: i64,
    ) -> Result<(), ClientError> {
        self.refresh(client)?;
        // Order: a record that arrives between the two queries is not skipped.
        let end = self.offset_at(client, partition, LATEST, self.isolation)?;
        let found = self.offset_at(client, partition, timestamp, self.isolation)?;
        self.positions.seek(partition.clone(), if found < 0 { end } else { found });
        Ok(())
    }

    /// Finds the leaders, and the positions that are not valid. Returns the errors of the partitions left.
    pub fn prepare(&mut self, client: &mut Client) -> Vec<ClientError> {
        let mut errors = Vec::from_iter(self.refresh(client).err());
        let deadline = Instant::now() + client.timeout();
        for (partition, lost) in self.positions.invalid() {
            match self.reset_offset(client, &partition, lost.unwrap_or(0)) {
                Ok(to) => {
                    let jump = |from| Jump::OutOfRange { partition: partition.clone(), from, to };
                    self.jumps.extend(lost.filter(|from| *from != to).map(jump));
                    self.positions.seek(partition, to);
                }
                Err(error) => errors.push(error),
            }
            if Instant::now() >= deadline {
                break;
            }
        }
        errors
    }

    /// Fetches once from every leader: about `bytes_max` in all, and `partition_bytes_max` of each partition.
    pub fn poll(
        &mut self,
        client: &mut Client,
        wait: Duration,
        bytes_max: usize,
        partition_bytes_max: usize,
    ) -> Poll {
        let mut errors = self.prepare(client);
        self.turn = self.turn.wrapping_add(1);
        let mut positions = Vec::from_iter(self.fetch_positions());
        let first = self.turn % positions.len().max(1);
        positions.rotate_left(first);
        let leaders: BTreeSet<i32> =
            positions.iter().filter_map(|it| it.topic.partition(it.partition)?.leader).collect();
        let bytes_max = bytes_max / leaders.len().max(1);
        let settings = FetchSettings {
            wait_ms: wait.as_millis() as i32,
            bytes_max: bytes_max as i32,
            partition_bytes_max: partition_bytes_max.min(bytes_max) as i32,
            isolation: self.isolation,
        };
        if positions.is_empty() {
            thread::sleep(wait);
        }
        let round = client.fetch_round(&positions, settings, true);
        errors.extend(round.errors);
        if !errors.is_empty() {
            client.avoid_isolated_broker(self.topics.values());
        }
        round.out_of_range.iter().for_each(|partition| self.positions.invalidate(partition));
        self.throttle = round.throttle;
        let error = self.tolerate(errors, &round.fetched, client.timeout());
        Poll { fetched: round.fetched, jumps: mem::take(&mut self.jumps), error }
    }

    /// Passes the records to `handler`, and advances past each one that it does not break at. Unless it
    /// breaks, returns the partition's next offset. A repeated call continues where the last one ended.
    pub fn read<B>(
        &mut self,
        fetched: &Fetched,
        decompressor: &mut Decompressor,
        decompressed_bytes_max: usize,
        mut handler: impl FnMut(&Consumed<'_>) -> ControlFlow<B>,
    ) -> Result<ControlFlow<B, i64>, UnreadableBatch> {
        let (next, stop) = self.positions.range_mut(&(fetched.topic.clone(), fetched.partition()));
        let flow = fetched.read(stop, decompressor, decompressed_bytes_max, |consumed| {
            if consumed.offset >= *next {
                handler(consumed)?;
                *next = consumed.offset + 1;
            }
            ControlFlow::Continue(())
        })?;
        if let ControlFlow::Continue(offset) = flow {
            *next = offset;
        }
        Ok(flow)
    }

    /// Whether committed records may be waiting behind the open transaction at a partition's position. Reads
    /// once; what that leaves undecided counts as waiting.
    pub fn has_withheld_records(&self, client: &mut Client, partition: &TopicPartition) -> bool {
        let ((name, index), stop) = (partition, self.positions.stop(partition));
        let Some(position) =
            self.fetch_positions().find(|it| it.topic.name == *name && it.partition == *index)
        else {
            return false;
        };
        let (bytes_max, isolation) = (WITHHELD_BYTES_MAX, Isolation::ReadUncommitted);
        let settings = FetchSettings { wait_ms: 0, bytes_max, partition_bytes_max: bytes_max, isolation };
        client
            .fetch(&[position], settings)
            .fetched
            .first()
            .is_none_or(|it| it.may_have_committed_records(stop))
    }

    /// Starts to wait for the next record of the first partition.
    pub fn watch(&self, client: &mut Client, wait: Duration) -> Option<Watch> {
        client.watch(self.fetch_positions().next()?, wait.as_millis() as i32, self.isolation).ok()
    }

    /// How long a quota has muted a connection in the last round.
    pub fn throttle(&self) -> Duration {
        self.throttle
    }

    pub fn is_failing(&self) -> bool {
        self.failing_since.is_some()
    }

    pub fn is_metadata_stale(&self) -> bool {
        self.is_metadata_stale
    }

    /// Whether the last round read every partition.
    pub fn is_settled(&self) -> bool {
        !self.is_failing() && self.positions.invalid().is_empty()
    }

    fn refresh(&mut self, client: &mut Client) -> Result<(), ClientError> {
        if !self.is_metadata_stale {
            return Ok(());
        }
        let names: BTreeSet<&str> = self.positions.partitions().map(|(topic, _)| topic.as_str()).collect();
        let mut outcome = Ok(());
        let found = client.topics_named(names)?.into_iter();
        self.set_topics(
            found.filter_map(|it| Some(it.map_err(|error| outcome = Err(error)).ok()?.0)).collect(),
        );
        self.is_metadata_stale = outcome.is_err();
        outcome
    }

    fn reset_offset(
        &mut self,
        client: &mut Client,
        partition: &TopicPartition,
        lost: i64,
    ) -> Result<i64, ClientError> {
        let (reset, isolation) = (self.reset, self.isolation);
        let mut at = |timestamp, isolation| self.offset_at(client, partition, timestamp, isolation);
        let offset = match reset {
            Reset::Earliest => Some(at(EARLIEST, isolation)?),
            Reset::Latest => Some(at(LATEST, isolation)?),
            Reset::Nearest => {
                Some(lost.min(at(LATEST, Isolation::ReadUncommitted)?).max(at(EARLIEST, isolation)?))
            }
            Reset::Never => None,
        };
        offset.ok_or_else(|| ClientError::Rejected {
            what: format!("there is no valid position in {} [{}]", partition.0, partition.1),
            code: ErrorCode::OFFSET_OUT_OF_RANGE,
            message: None,
        })
    }

    fn offset_at(
        &mut self,
        client: &mut Client,
        (name, index): &TopicPartition,
        timestamp: i64,
        isolation: Isolation,
    ) -> Result<i64, ClientError> {
        let topic = self.topics.get(name).ok_or_else(|| ClientError::Rejected {
            what: format!("topic {name}"),
            code: ErrorCode::LEADER_NOT_AVAILABLE,
            message: None,
        })?;
        let found = client.offsets(topic, &[(*index, timestamp)], isolation).remove(index);
        found.expect("every requested partition has a result").inspect_err(|_| self.is_metadata_stale = true)
    }

    fn fetch_positions(&self) -> impl Iterator<Item = FetchPosition<'_>> {
        self.positions.wanted().filter_map(|((name, partition), offset)| {
            Some(FetchPosition { topic: self.topics.get(name)?, partition: *partition, offset })
        })
    }

    fn tolerate(
        &mut self,
        errors: Vec<ClientError>,
        fetched: &[Fetched],
        timeout: Duration,
    ) -> Option<ClientError> {
        let Some(error) = errors.into_iter().min_by_key(ClientError::is_retriable) else {
            // Between two errors, a broker that retries a download responds without records.
            if fetched.iter().any(|it| !it.batches().is_empty()) || !fetched.iter().any(Fetched::is_delayed) {
                self.failing_since = None;
            }
            return None;
        };
        self.is_metadata_stale = true;
        let is_final =
            !error.is_retriable() || self.failing_since.get_or_insert_with(Instant::now).elapsed() >= timeout;
        is_final.then_some(error)
    }
}

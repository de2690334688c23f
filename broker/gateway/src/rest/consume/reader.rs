//! Keeps a position in each of some partitions, and fills pages from there. Nothing is buffered between
//! pages, so an idle reader holds no records, and the brokers authorize every page.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::thread;
use std::time::{Duration, Instant};

use client::Client;
use client::admin::cluster::TopicPartition;
use client::admin::{EARLIEST, Isolation, LATEST, Topic};
use client::error::ClientError;
use client::fetch::{FetchPosition, FetchSettings, Fetched, UnreadableBatch, Watch};
use protocol::error_code::ErrorCode;
use protocol::records::compression::Decompressor;

use super::format::{RecordFormat, RecordWriter, undecodable};
use super::page::{Budget, Page};
use crate::rest::call::Call;
use crate::rest::converter::Converter;
use crate::rest::error::RestError;

const USUAL_BATCH_BYTES_MAX: usize = 2 << 20;
const BATCH_BYTES_MAX: usize = 128 << 20;
pub(super) const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// A round lasts until its last leader responds, so with several leaders this is also a record's delay.
const ROUND_WAIT_MAX: Duration = Duration::from_millis(250);

/// Where to continue without a valid position.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reset {
    Earliest,
    Latest,
    Never,
    /// At the start of the log, but only if that is ahead.
    SkipDeleted,
}

pub(super) struct Reader {
    isolation: Isolation,
    reset: Reset,
    writer: RecordWriter,
    budget: Budget,
    cursors: BTreeMap<TopicPartition, Cursor>,
    topics: BTreeMap<String, Topic>,
    is_metadata_stale: bool,
    /// Counts rounds, so that each partition is the first in turn.
    turn: usize,
    failing_since: Option<Instant>,
    throttle: Duration,
}

#[derive(Clone, Copy, Default)]
struct Cursor {
    /// Whether the offsets are known, and in the log as far as the reader knows.
    is_valid: bool,
    next: i64,
    /// The client has confirmed that it received the records before this offset.
    acknowledged: i64,
    needs_commit: bool,
}

impl Cursor {
    fn at(offset: i64) -> Self {
        Self { is_valid: true, next: offset, acknowledged: offset, needs_commit: true }
    }
}

impl Reader {
    pub(super) fn new(
        call: &Call,
        format: RecordFormat,
        isolation: Isolation,
        reset: Reset,
        budget: Budget,
    ) -> Self {
        let (writer, (cursors, topics, turn, failing_since)) =
            (RecordWriter::new(call, format), Default::default());
        Self {
            isolation,
            reset,
            writer,
            budget,
            cursors,
            topics,
            is_metadata_stale: true,
            turn,
            failing_since,
            throttle: Duration::ZERO,
        }
    }

    /// Reads only these partitions, from their committed offsets. One that the reader has keeps its position.
    pub(super) fn assign(&mut self, partitions: BTreeMap<TopicPartition, Option<i64>>) {
        self.cursors.retain(|partition, cursor| cursor.is_valid && partitions.contains_key(partition));
        self.topics.retain(|name, _| {
            self.cursors.range((name.clone(), 0)..=(name.clone(), i32::MAX)).next().is_some()
        });
        for (partition, committed) in partitions {
            let cursor = committed.map(|offset| Cursor { needs_commit: false, ..Cursor::at(offset) });
            self.cursors.entry(partition).or_insert(cursor.unwrap_or_default());
        }
        self.is_metadata_stale = true;
    }

    pub(super) fn forget(&mut self, partition: &TopicPartition) {
        self.cursors.remove(partition);
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = &TopicPartition> {
        self.cursors.keys()
    }

    pub(super) fn has(&self, partition: &TopicPartition) -> bool {
        self.cursors.contains_key(partition)
    }

    pub(super) fn positions(&self) -> impl Iterator<Item = (&TopicPartition, i64)> {
        self.cursors.iter().filter(|(_, it)| it.is_valid).map(|(partition, it)| (partition, it.next))
    }

    /// The acknowledged offsets that have changed since they were committed.
    pub(super) fn uncommitted(&self) -> impl Iterator<Item = (&TopicPartition, i64)> {
        self.cursors
            .iter()
            .filter(|(_, it)| it.needs_commit)
            .map(|(partition, it)| (partition, it.acknowledged))
    }

    pub(super) fn mark_committed(&mut self, partition: &TopicPartition) {
        if let Some(cursor) = self.cursors.get_mut(partition) {
            cursor.needs_commit = false;
        }
    }

    /// Records that the client has all pages so far.
    pub(super) fn acknowledge(&mut self) {
        for cursor in self.cursors.values_mut().filter(|it| it.acknowledged != it.next) {
            (cursor.acknowledged, cursor.needs_commit) = (cursor.next, true);
        }
    }

    /// Returns to the first records that are not acknowledged.
    pub(super) fn rewind(&mut self) {
        self.cursors.values_mut().for_each(|cursor| cursor.next = cursor.acknowledged);
    }

    pub(super) fn seek(&mut self, partition: TopicPartition, offset: i64) {
        self.cursors.insert(partition, Cursor::at(offset));
    }

    /// Moves to a ListOffsets timestamp, or to the end if no record is that recent.
    pub(super) fn seek_to_time(
        &mut self,
        client: &mut Client,
        partition: &TopicPartition,
        timestamp: i64,
    ) -> Result<(), ClientError> {
        self.refresh(client)?;
        // Order: a record that arrives between the two queries is not skipped.
        let end = self.offset_at(client, partition, LATEST)?;
        let found = self.offset_at(client, partition, timestamp)?;
        self.seek(partition.clone(), if found < 0 { end } else { found });
        Ok(())
    }

    /// Finds the leaders, and the positions that are not valid. Returns the errors of the partitions left.
    pub(super) fn prepare(&mut self, client: &mut Client) -> Vec<ClientError> {
        let mut errors = Vec::from_iter(self.refresh(client).err());
        let invalid = self.cursors.iter().filter(|(_, it)| !it.is_valid);
        let deadline = Instant::now() + client.timeout();
        for (partition, lost) in
            invalid.map(|(partition, it)| (partition.clone(), it.next)).collect::<Vec<_>>()
        {
            match self.reset_offset(client, &partition, lost) {
                Ok(offset) => self.seek(partition, offset),
                Err(error) => errors.push(error),
            }
            if Instant::now() >= deadline {
                break;
            }
        }
        errors
    }

    /// Fetches once. The page may have gained records even if this fails; the error then recurs later.
    /// Retriable errors are returned only after they have lasted for the client's timeout, and until
    /// then the caller should back off while [`Self::is_failing`].
    pub(super) fn read(
        &mut self,
        call: &Call,
        client: &mut Client,
        page: &mut Page,
        wait: Duration,
    ) -> Result<(), RestError> {
        let (mut errors, wait) = (self.prepare(client), wait.min(ROUND_WAIT_MAX));
        // A reader that waits is at the end of its partitions, and needs no large page.
        if wait.is_zero() {
            page.enlarge(&self.budget);
        }
        self.turn = self.turn.wrapping_add(1);
        let (positions, settings) = self.plan(page, wait);
        if positions.is_empty() {
            thread::sleep(wait);
        }
        let round = client.fetch(&positions, settings);
        errors.extend(round.errors);
        self.throttle = round.throttle;
        for partition in round.out_of_range {
            self.cursors.entry(partition).and_modify(|cursor| cursor.is_valid = false);
        }
        let mut converter = Converter::new(call);
        let filled =
            round.fetched.iter().try_for_each(|fetched| self.fill(client, &mut converter, page, fetched));
        self.writer.trim(call);
        page.shrink();
        filled.and(self.tolerate(errors, client.timeout()))
    }

    /// Starts to wait for the next record of the first partition.
    pub(super) fn watch(&self, client: &mut Client, wait: Duration) -> Option<Watch> {
        let ((name, partition), offset) = self.positions().next()?;
        let position = FetchPosition { topic: self.topics.get(name)?, partition: *partition, offset };
        client.watch(position, wait.as_millis() as i32, self.isolation).ok()
    }

    /// How long a quota has muted a connection in the last round.
    pub(super) fn throttle(&self) -> Duration {
        self.throttle
    }

    pub(super) fn is_failing(&self) -> bool {
        self.failing_since.is_some()
    }

    /// Whether the last round read every partition.
    pub(super) fn is_settled(&self) -> bool {
        self.failing_since.is_none() && self.cursors.values().all(|it| it.is_valid)
    }

    fn refresh(&mut self, client: &mut Client) -> Result<(), ClientError> {
        if !self.is_metadata_stale {
            return Ok(());
        }
        let mut names: Vec<&str> = self.cursors.keys().map(|(topic, _)| topic.as_str()).collect();
        names.dedup();
        let mut outcome = Ok(());
        for result in client.topics_named(names)? {
            let Ok((topic, _)) = result.map_err(|error| outcome = Err(error)) else { continue };
            // The offsets of a deleted topic mean nothing in a new one with its name.
            if self.topics.get(&topic.name).is_some_and(|old| old.id != topic.id) {
                let of_topic = self.cursors.iter_mut().filter(|((name, _), _)| *name == topic.name);
                of_topic.for_each(|(_, cursor)| *cursor = Cursor::default());
            }
            self.topics.insert(topic.name.clone(), topic);
        }
        self.is_metadata_stale = outcome.is_err();
        outcome
    }

    fn reset_offset(
        &mut self,
        client: &mut Client,
        partition: &TopicPartition,
        lost: i64,
    ) -> Result<i64, ClientError> {
        let offset = match self.reset {
            Reset::Earliest => Some(self.offset_at(client, partition, EARLIEST)?),
            Reset::Latest => Some(self.offset_at(client, partition, LATEST)?),
            Reset::SkipDeleted => Some(self.offset_at(client, partition, EARLIEST)?).filter(|it| *it >= lost),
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
    ) -> Result<i64, ClientError> {
        let topic = self.topics.get(name).ok_or_else(|| ClientError::Rejected {
            what: format!("topic {name}"),
            code: ErrorCode::LEADER_NOT_AVAILABLE,
            message: None,
        })?;
        let found = client.offsets(topic, &[(*index, timestamp)], self.isolation).remove(index);
        found.expect("every requested partition has a result").inspect_err(|_| self.is_metadata_stale = true)
    }

    fn plan(&self, page: &Page, wait: Duration) -> (Vec<FetchPosition<'_>>, FetchSettings) {
        let position = |((name, partition), offset): (&TopicPartition, i64)| {
            Some(FetchPosition { topic: self.topics.get(name)?, partition: *partition, offset })
        };
        let mut positions: Vec<_> = self.positions().filter_map(position).collect();
        let first = self.turn % positions.len().max(1);
        positions.rotate_left(first);
        let mut leaders: Vec<i32> =
            positions.iter().filter_map(|it| it.topic.partition(it.partition)?.leader).collect();
        leaders.sort_unstable();
        leaders.dedup();
        let (bytes_max, wait_ms) =
            ((page.fetch_bytes() / leaders.len().max(1)) as i32, wait.as_millis() as i32);
        (
            positions,
            FetchSettings { wait_ms, bytes_max, partition_bytes_max: bytes_max, isolation: self.isolation },
        )
    }

    fn fill(
        &mut self,
        client: &mut Client,
        converter: &mut Converter,
        page: &mut Page,
        fetched: &Fetched,
    ) -> Result<(), RestError> {
        let Some(cursor) = self.cursors.get_mut(&(fetched.topic.clone(), fetched.partition())) else {
            return Ok(());
        };
        let mut attempt = |converter: &mut Converter, batch_bytes_max| -> Result<_, UnreadableBatch> {
            fetched.read(i64::MAX, &mut Decompressor::new(), batch_bytes_max, |consumed| {
                let bytes =
                    [consumed.record.key, consumed.record.value].into_iter().flatten().map(<[u8]>::len).sum();
                // The second attempt passes the records of the first again.
                if consumed.offset < cursor.next {
                    return ControlFlow::Continue(());
                }
                if !page.admit(bytes) {
                    return ControlFlow::Break(Ok(()));
                }
                match self.writer.write(client, converter, &fetched.topic, consumed) {
                    Ok(json) => page.push(consumed.offset, bytes, json),
                    Err(error) => return ControlFlow::Break(Err(error)),
                }
                cursor.next = consumed.offset + 1;
                ControlFlow::Continue(())
            })
        };
        let flow = attempt(converter, USUAL_BATCH_BYTES_MAX).or_else(|_| {
            // Order: the holder of the lock may be waiting for a converter.
            converter.release();
            let _only_one = self.budget.lock_large_batch();
            attempt(converter, BATCH_BYTES_MAX)
        });
        match flow.map_err(undecodable)? {
            ControlFlow::Continue(next) => cursor.next = next,
            ControlFlow::Break(outcome) => outcome?,
        }
        Ok(())
    }

    fn tolerate(&mut self, errors: Vec<ClientError>, timeout: Duration) -> Result<(), RestError> {
        let Some(error) = errors.into_iter().min_by_key(ClientError::is_retriable) else {
            self.failing_since = None;
            return Ok(());
        };
        self.is_metadata_stale = true;
        if !error.is_retriable() || self.failing_since.get_or_insert_with(Instant::now).elapsed() >= timeout {
            return Err(error.into());
        }
        Ok(())
    }
}

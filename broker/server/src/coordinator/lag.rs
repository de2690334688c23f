//! Measures the lag of consumer groups for a scrape of the metrics. Each core measures the positions in the
//! partitions that it would own: in its replica if that is current, and otherwise by querying the leader.
//!
//! The age of a position takes a read of one batch. A scrape has a budget for those reads, and a position
//! that has not moved since the last scrape needs none. What is unknown in time is omitted.

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use client::lag::{first_timestamp, records_behind};
use futures_util::future::{join, join_all};
use futures_util::stream::{self, StreamExt};
use protocol::records::legacy::entries;
use reactor::host;
use reactor::timeout::with_deadline;
use storage::disk::Class;
use storage::log::{ReadOutcome, ReadRequest};

use super::Coordinators;
use crate::broker_connections::BrokerConnections;
use crate::context::CoreContext;
use crate::metrics::groups::{Lag, Position};
use crate::partition::Partition;
use crate::partition::partitions::Partitions;
use crate::placement::PartitionId;
use crate::promise::spawn_task;

mod leader;

/// How long a scrape waits for end offsets, and then for timestamps.
const END_TIMEOUT: Duration = Duration::from_secs(2);
const TIMESTAMP_TIMEOUT: Duration = Duration::from_secs(1);
const CONCURRENT_READS_MAX: usize = 8;
/// What a core may read for one scrape. A read that is not served from memory costs at least
/// `READ_BYTES_MIN`.
const BUDGET_BYTES: usize = 32 << 20;
const READ_BYTES_MIN: usize = 64 << 10;
/// What a remote record costs with the default chunk size.
const DOWNLOAD_BYTES: usize = 4 << 20;
/// The most batches without records, such as transaction markers, that are skipped for one position.
const SKIPPED_BATCHES_MAX: usize = 8;
/// There may be 10,000 positions for each core, and requests must not wait for all of them.
const POSITIONS_PER_TURN: usize = 1024;

pub(crate) struct LagTracker {
    context: Rc<CoreContext>,
    partitions: Rc<Partitions>,
    brokers: Rc<BrokerConnections>,
    /// The positions that lagged at the last scrape.
    previous: RefCell<BTreeMap<(PartitionId, i64), NextRecord>>,
}

/// The first record at or after a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NextRecord {
    Unknown,
    /// Negative if the record has no timestamp.
    Timestamp(i64),
    /// There is no record below this offset.
    NoneBefore(i64),
}

/// A position behind the end of its partition.
struct Lagging {
    id: PartitionId,
    offset: i64,
    end_offset: i64,
}

impl LagTracker {
    pub(super) fn new(
        context: Rc<CoreContext>,
        partitions: Rc<Partitions>,
        brokers: Rc<BrokerConnections>,
    ) -> Self {
        Self { context, partitions, brokers, previous: RefCell::default() }
    }

    /// Returns the lags of those positions that are this core's to measure and whose end offset is known.
    pub(crate) async fn measure(&self, positions: &[Position]) -> Vec<(Position, Lag)> {
        let mut own = Vec::new();
        // Kafka: a negative committed offset means that there is none.
        for (at, it) in positions.iter().filter(|it| it.offset >= 0).enumerate() {
            pace(at).await;
            let id = self.context.partition_id(&it.topic, it.partition).ok();
            own.extend(id.filter(|id| self.context.owner(*id) == self.context.core).map(|id| (it, id)));
        }
        let ids = own.iter().map(|(_, id)| *id).collect();
        let ends = self.end_offsets(ids, |id| self.current_replica(id)).await;
        let known: Vec<_> = own.into_iter().filter_map(|(it, id)| Some((it, id, *ends.get(&id)?))).collect();
        let lagging = known.iter().filter(|(it, _, end_offset)| it.offset < *end_offset);
        let lagging = lagging.map(|&(it, id, end_offset)| Lagging { id, offset: it.offset, end_offset });
        let next_records = self.next_records(lagging.collect()).await;
        let now_ms = host().wall_ms();
        let mut lags = Vec::with_capacity(known.len());
        for (at, (it, id, end_offset)) in known.into_iter().enumerate() {
            pace(at).await;
            let Some(records) = records_behind(it.offset, end_offset) else { continue };
            let age_ms = match next_records.get(&(id, it.offset)) {
                None | Some(NextRecord::NoneBefore(_)) => Some(0),
                Some(&NextRecord::Timestamp(timestamp @ 0..)) => {
                    Some((now_ms - timestamp).max(0).unsigned_abs())
                }
                Some(_) => None,
            };
            lags.push((it.clone(), Lag { records: records.unsigned_abs(), age_ms }));
        }
        self.previous.replace(next_records);
        lags
    }

    /// Returns the high watermarks that the leaders of any partitions report in time.
    pub(crate) async fn leader_end_offsets(
        &self,
        ids: impl Iterator<Item = PartitionId>,
    ) -> BTreeMap<PartitionId, i64> {
        let mut by_core = BTreeMap::<usize, BTreeSet<PartitionId>>::new();
        for id in ids {
            by_core.entry(self.context.owner(id)).or_default().insert(id);
        }
        let queries = by_core.into_iter().map(|(core, ids)| {
            self.context.mailbox.on(core, |owner: &Rc<Coordinators>| {
                let owner = owner.clone();
                Box::pin(async move {
                    let leader = |id| owner.partitions.get(id).ok().filter(|it| it.check_leader().is_ok());
                    owner.lag.end_offsets(ids, leader).await
                })
            })
        });
        join_all(queries).await.into_iter().flatten().collect()
    }

    /// Queries the leaders of the partitions for which `local` returns no replica.
    async fn end_offsets(
        &self,
        ids: BTreeSet<PartitionId>,
        local: impl Fn(PartitionId) -> Option<Rc<Partition>>,
    ) -> BTreeMap<PartitionId, i64> {
        let deadline_ns = host().now_ns() + END_TIMEOUT.as_nanos() as u64;
        let (mut ends, mut closed) = (BTreeMap::new(), Vec::new());
        let mut by_leader = BTreeMap::<i32, Vec<PartitionId>>::new();
        for (at, id) in ids.into_iter().enumerate() {
            pace(at).await;
            if let Some(partition) = local(id) {
                match partition.known_end_offset() {
                    Some(end_offset) => _ = ends.insert(id, end_offset),
                    None => closed.push((id, partition)),
                }
            } else if let Some(leader) = self.context.remote_leader(id) {
                by_leader.entry(leader).or_default().push(id);
            }
        }
        let local = stream::iter(closed).map(async |(id, partition)| {
            if host().now_ns() < deadline_ns {
                with_deadline(deadline_ns, partition.opened()).await?.ok()?;
            }
            Some((id, partition.known_end_offset()?))
        });
        let remote = by_leader.into_iter().map(|(leader, ids)| {
            let querying = leader::end_offsets(self.context.clone(), self.brokers.clone(), leader, ids);
            with_deadline(deadline_ns, spawn_task(querying))
        });
        let local = local.buffer_unordered(CONCURRENT_READS_MAX).collect::<Vec<_>>();
        let (local, remote) = join(local, join_all(remote)).await;
        ends.extend(local.into_iter().flatten().chain(remote.into_iter().flatten().flatten()));
        ends
    }

    /// This core's replica, if it leads or is in sync.
    fn current_replica(&self, id: PartitionId) -> Option<Rc<Partition>> {
        let partition = self.partitions.get(id).ok()?;
        let is_in_sync = || {
            self.context.partition_state(id).is_some_and(|it| it.isr.contains(&self.context.config.node_id))
        };
        (partition.check_leader().is_ok() || (partition.has_caught_up() && is_in_sync())).then_some(partition)
    }

    async fn next_records(&self, lagging: Vec<Lagging>) -> BTreeMap<(PartitionId, i64), NextRecord> {
        let (mut found, mut wanted) = (BTreeMap::new(), Vec::new());
        for (at, it) in lagging.into_iter().enumerate() {
            pace(at).await;
            let previous = self.previous.borrow().get(&(it.id, it.offset)).copied();
            let known = previous.filter(|next| match next {
                NextRecord::Unknown => false,
                NextRecord::Timestamp(_) => true,
                NextRecord::NoneBefore(offset) => *offset >= it.end_offset,
            });
            found.insert((it.id, it.offset), known.unwrap_or(NextRecord::Unknown));
            if known.is_none() {
                wanted.push((previous.is_some(), it));
            }
        }
        // If the budget does not suffice, serve consumers that stand still, and then those furthest behind.
        wanted.sort_by_key(|(stands_still, it)| Reverse((*stands_still, it.end_offset - it.offset)));
        let deadline_ns = host().now_ns() + TIMESTAMP_TIMEOUT.as_nanos() as u64;
        let budget = Cell::new(BUDGET_BYTES);
        let reading = stream::iter(wanted).map(async |(_, it)| {
            if budget.get() == 0 || host().now_ns() >= deadline_ns {
                return None;
            }
            let next = with_deadline(deadline_ns, self.next_record(&it, &budget)).await??;
            Some(((it.id, it.offset), next))
        });
        let read: Vec<_> = reading.buffer_unordered(CONCURRENT_READS_MAX).collect().await;
        found.extend(read.into_iter().flatten());
        found
    }

    async fn next_record(&self, lagging: &Lagging, budget: &Cell<usize>) -> Option<NextRecord> {
        let mut offset = lagging.offset;
        for _ in 0..=SKIPPED_BATCHES_MAX {
            let (from, batch) = self.read_batch(lagging.id, offset, budget).await?;
            if from >= lagging.end_offset {
                return Some(NextRecord::NoneBefore(from));
            }
            host().yield_as(Class::Background).await;
            match first_record_in(&batch, from)? {
                NextRecord::NoneBefore(next_offset) if next_offset < lagging.end_offset => {
                    offset = next_offset
                }
                next => return Some(next),
            }
        }
        None
    }

    /// Reads the batch at `offset`, or at the log start offset if that is higher. Also returns that offset.
    async fn read_batch(&self, id: PartitionId, offset: i64, budget: &Cell<usize>) -> Option<(i64, Bytes)> {
        let charge = |bytes: usize| budget.set(budget.get().saturating_sub(bytes));
        let (from, batch) = if let Some(partition) = self.current_replica(id) {
            let log = partition.opened().await.ok()?;
            let from = offset.max(log.start_offset());
            let slices = match log.read(ReadRequest::new(from, 1, i64::MAX, true)) {
                _ if log.is_remote(from) => {
                    charge(DOWNLOAD_BYTES);
                    spawn_task(async move { partition.read_batches(&log, from, 1).await }).await.ok()
                }
                ReadOutcome::Now(slices) => slices.ok(),
                ReadOutcome::Later(reading) => {
                    charge(READ_BYTES_MIN);
                    spawn_task(reading).await.ok()
                }
            };
            (from, slices?.parts.concat().into())
        } else {
            charge(READ_BYTES_MIN);
            spawn_task(leader::batch(self.context.clone(), self.brokers.clone(), id, offset)).await?
        };
        charge(batch.len());
        Some((from, batch))
    }
}

/// Lets other tasks run once every `POSITIONS_PER_TURN` iterations of a loop.
async fn pace(iteration: usize) {
    if (iteration + 1).is_multiple_of(POSITIONS_PER_TURN) {
        host().yield_as(Class::Background).await;
    }
}

/// Finds the first record at or after `offset` in the first batch of `bytes`.
fn first_record_in(bytes: &[u8], offset: i64) -> Option<NextRecord> {
    let entry = entries(bytes).next()?.ok()?;
    let batch = entry.batch();
    let none = NextRecord::NoneBefore(batch.next_offset());
    Some(first_timestamp(&batch, offset).map_or(none, NextRecord::Timestamp))
}

//! A producer's transaction state in one partition, and writing transaction markers.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::ready;
use std::rc::Rc;
use std::time::Duration;

use reactor::host;

use cluster::machine::ProducerEpoch;
use protocol::error_code::ErrorCode;
use protocol::records::batch::BatchHeader;
use protocol::records::control;
use storage::Error;
use storage::catalogue::Entry;
use storage::disk::LocalFuture;
use storage::log::Log;

use super::append::append_error_code;
use super::{Partition, error_code};
use crate::promise::spawn_task;
use reactor::timeout::with_deadline;

/// How long a marker waits for replicas. Short, because it occupies one of the coordinator's connections.
pub(crate) const MARKER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a marker waits for the local disk if there is no other replica.
const SOLE_REPLICA_MARKER_TIMEOUT: Duration = Duration::from_secs(30);
/// When this many markers are tracked, those that have been replicated and were never resent are dropped.
const PENDING_MARKERS_MAX: usize = 1_000;

/// A transaction's commit or abort marker, as decided by its coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Marker {
    pub(crate) producer: ProducerEpoch,
    pub(crate) is_commit: bool,
    pub(crate) coordinator_epoch: i32,
    /// Whether the marker bumps the producer epoch (KIP-890). The transaction's records then have a lower
    /// epoch, and records with the marker's epoch belong to the next transaction.
    pub(crate) raises_epoch: bool,
}

impl Marker {
    /// The highest producer epoch whose records this marker ends.
    pub(crate) fn ended_producer(&self) -> ProducerEpoch {
        ProducerEpoch { epoch: self.producer.epoch.saturating_sub(self.raises_epoch.into()), ..self.producer }
    }
}

/// Appended markers that have not been reported as replicated yet, by producer id. If a coordinator resends
/// one after a timeout, it waits for the original, so that retries do not fill the log.
#[derive(Clone, Default)]
pub(super) struct PendingMarkers(RefCell<BTreeMap<i64, AppendedMarker>>);

#[derive(Clone, Copy, PartialEq, Eq)]
struct AppendedMarker {
    marker: Marker,
    leader_epoch: i32,
    end_offset: i64,
}

/// The first offset of the transaction at which `read_committed` consumers stop, and since when they do.
#[derive(Clone, Default)]
pub(super) struct BlockingTransaction(Cell<Option<(i64, u64)>>);

impl BlockingTransaction {
    /// A transaction that was open before this broker started counts from the start.
    pub(super) fn of(entry: Option<&Entry>) -> Self {
        Self(Cell::new(entry.and_then(first_open_offset).map(|offset| (offset, 0))))
    }

    pub(super) fn observe(&self, first_offset: Option<i64>, now_ns: u64) {
        if self.0.get().map(|(offset, _)| offset) != first_offset {
            self.0.set(first_offset.map(|offset| (offset, now_ns)));
        }
    }
}

/// The first offset of the oldest transaction that is open in a closed log.
pub(super) fn first_open_offset(entry: &Entry) -> Option<i64> {
    entry.producers.iter().filter_map(|producer| producer.transaction_start).min()
}

/// Resolves when the entire ISR has a marker; `None` at the deadline.
pub(crate) type Replication = LocalFuture<'static, Option<Result<(), Error>>>;

impl Partition {
    /// How long an open transaction has kept the last stable offset where it is; 0 if none is open.
    pub(super) fn blocked_for_ns(&self, log: &Log, now_ns: u64) -> u64 {
        self.blocking_transaction.observe(log.producers().first_unstable_offset(), now_ns);
        self.blocking_transaction.0.get().map_or(0, |(_, since_ns)| now_ns - since_ns)
    }

    /// Whether the producer has an open transaction here, so that its next batch needs no verification by the
    /// coordinator. False while the log is closed.
    pub(crate) fn has_transaction_of(&self, producer: ProducerEpoch) -> bool {
        let Some(log) = self.log() else { return false };
        let producers = log.producers();
        let known = producers.get(producer.producer_id);
        known.is_some_and(|known| known.epoch == producer.epoch && known.transaction_start.is_some())
    }

    /// Appends a marker and resolves when it is durable. It starts immediately, so that the markers of one
    /// transaction share a group commit. Repeating a marker is harmless.
    pub(crate) fn end_transaction(
        self: &Rc<Self>,
        marker: Marker,
    ) -> LocalFuture<'static, Result<(), ErrorCode>> {
        if let Some(log) = self.log() {
            return self.end_transaction_in(&log, &marker);
        }
        let (this, deadline_ns) = (self.clone(), self.marker_deadline_ns());
        let guard = self.stay();
        Box::pin(spawn_task(async move {
            let opened =
                with_deadline(deadline_ns, this.opened()).await.ok_or(ErrorCode::REQUEST_TIMED_OUT)?;
            let replicated = this.end_transaction_in(&opened.map_err(|error| error_code(&error))?, &marker);
            drop(guard);
            replicated.await
        }))
    }

    fn end_transaction_in(
        self: &Rc<Self>,
        log: &Rc<Log>,
        marker: &Marker,
    ) -> LocalFuture<'static, Result<(), ErrorCode>> {
        match self.append_marker(log, marker) {
            Ok(replication) => Box::pin(async move {
                replication.await.ok_or(ErrorCode::REQUEST_TIMED_OUT)?.map_err(|error| error_code(&error))
            }),
            Err(error) => Box::pin(ready(Err(error))),
        }
    }

    /// Like [`Partition::end_transaction`], for a caller that already holds the open log. On error nothing
    /// was appended.
    pub(crate) fn append_marker(
        self: &Rc<Self>,
        log: &Rc<Log>,
        marker: &Marker,
    ) -> Result<Replication, ErrorCode> {
        self.check_marker(marker)?;
        let appended = match self.appended_before(log, marker) {
            Some(appended) => appended,
            None => self.append_new_marker(log, marker)?,
        };
        // Order: register with no await after the append, or the offsets could belong to another batch by
        // then.
        let committed = self.wait_committed(log, appended.end_offset);
        let (this, deadline_ns) = (self.clone(), self.marker_deadline_ns());
        Ok(Box::pin(async move {
            let committed = with_deadline(deadline_ns, committed).await?;
            let (mut pending, producer_id) =
                (this.pending_markers.0.borrow_mut(), appended.marker.producer.producer_id);
            if pending.get(&producer_id) == Some(&appended) {
                pending.remove(&producer_id);
            }
            Some(committed)
        }))
    }

    /// Checks that the marker may be appended. Kafka's coordinators retry all these errors except
    /// INVALID_PRODUCER_EPOCH.
    fn check_marker(&self, marker: &Marker) -> Result<(), ErrorCode> {
        self.check_leader()?;
        if self.is_handing_over() {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        if !self.has_min_isr() {
            return Err(ErrorCode::NOT_ENOUGH_REPLICAS);
        }
        if marker.raises_epoch && self.has_transaction_of(marker.producer) {
            return Err(ErrorCode::INVALID_PRODUCER_EPOCH);
        }
        // A queued batch would be appended after the marker and open a transaction that no coordinator knows.
        if self.queued_appends.has_batch_of(marker.producer.producer_id) {
            return Err(ErrorCode::REQUEST_TIMED_OUT);
        }
        Ok(())
    }

    /// An earlier append of the same marker, if it is still the producer's last entry in the log.
    fn appended_before(&self, log: &Log, marker: &Marker) -> Option<AppendedMarker> {
        let pending = *self.pending_markers.0.borrow().get(&marker.producer.producer_id)?;
        let is_open = log.producers().get(marker.producer.producer_id)?.transaction_start.is_some();
        let is_in_log =
            pending.leader_epoch == self.leader_epoch.get() && pending.end_offset <= log.end_offset();
        (pending.marker == *marker && is_in_log && !is_open).then_some(pending)
    }

    fn append_new_marker(
        self: &Rc<Self>,
        log: &Rc<Log>,
        marker: &Marker,
    ) -> Result<AppendedMarker, ErrorCode> {
        let ProducerEpoch { producer_id, epoch } = marker.producer;
        let header = BatchHeader { producer_id, producer_epoch: epoch, ..BatchHeader::default() };
        let batch =
            control::end_transaction(header, host().wall_ms(), marker.is_commit, marker.coordinator_epoch);
        let end_offset =
            self.append_internal(log, &batch).map_err(|error| append_error_code(&error))?.last_offset + 1;
        let appended = AppendedMarker { marker: *marker, leader_epoch: self.leader_epoch.get(), end_offset };
        if !self.is_sole_replica() {
            let mut pending = self.pending_markers.0.borrow_mut();
            if pending.len() >= PENDING_MARKERS_MAX {
                let high_watermark = self.high_watermark(log);
                pending.retain(|_, it| {
                    it.leader_epoch == appended.leader_epoch && it.end_offset > high_watermark
                });
            }
            pending.insert(producer_id, appended);
        }
        Ok(appended)
    }

    fn marker_deadline_ns(&self) -> u64 {
        let timeout = if self.is_sole_replica() { SOLE_REPLICA_MARKER_TIMEOUT } else { MARKER_TIMEOUT };
        host().now_ns() + timeout.as_nanos() as u64
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use cluster::metadata::Image;
    use protocol::ids::Uuid;
    use protocol::records::builder::BatchBuilder;
    use reactor::{Pin, Plan};
    use storage::catalogue::Entry;
    use storage::log::LogIdentity;
    use test_support::test_dir::TestDir;

    use super::*;
    use crate::partition::log_dir::{DirLocation, LogDir};
    use crate::partition::settings::TopicSettings;
    use config::{CommandLine, Config, Sources};

    /// A partition with a single replica.
    fn unreplicated_partition() -> Rc<Partition> {
        let sources = Sources {
            file: None,
            environment: Vec::new(),
            command_line: &CommandLine::default(),
            cpus: 1,
            host_name: "here",
            read: |_| Err("there are no files".to_owned()),
            resolve: |_| None,
        };
        let config = Config::load(&sources).unwrap();

        let place = DirLocation { index: 0, path: "data".into(), is_log_dir: true };
        let log_dir = LogDir::for_all_dirs(&config, &[place], &Rc::default()).remove(0);
        let settings = TopicSettings::of(&Image::new("ours"), &config, "t");
        let dir = LogIdentity { topic: "t".to_owned(), partition: 0, topic_id: Uuid([7; 16]) };
        // A log with a clean entry needs nothing from the cluster to open.
        let known =
            Entry { topic: dir.topic.clone(), topic_id: dir.topic_id.0, is_clean: true, ..Entry::default() };
        Rc::new(Partition::new(dir, 0, Rc::new(settings), Some(known), log_dir, Rc::default()))
    }

    #[test]
    fn completed_transaction_is_dropped_without_a_read() {
        let main = || -> LocalFuture<'static, ()> {
            Box::pin(async {
                let partition = unreplicated_partition();
                let log = partition.opened().await.unwrap();
                let header = BatchHeader {
                    producer_id: 7,
                    producer_epoch: 0,
                    transactional: true,
                    ..Default::default()
                };
                let mut batch = BatchBuilder::new(header);
                batch.append(0, None, Some(b"paid"), &[]).unwrap();
                partition.append_internal(&log, &batch.build().unwrap()).unwrap();
                let producer = ProducerEpoch { producer_id: 7, epoch: 1 };
                let marker = Marker { producer, is_commit: true, coordinator_epoch: 0, raises_epoch: true };
                let ended = partition.end_transaction(marker);
                assert_eq!(log.producers().first_unstable_offset(), Some(0), "its marker may still be lost");
                ended.await.unwrap();
                assert_eq!(log.producers().first_unstable_offset(), None);
            })
        };
        let directory = TestDir::new("transactions");
        let plan = Plan { pin: Pin::Off, ..Plan::new(1, vec![directory.path().to_owned()]) };
        reactor::start(plan, Arc::new(main)).unwrap().join().unwrap();
    }
}

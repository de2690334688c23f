//! The committed state of a controller node. It follows the high watermark at its own pace, reading records
//! back from the log, so that no uncommitted or unapplied record is held in memory.

use std::cell::{Cell, Ref, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use cluster::controller::{Controller, RECORDS_MAX};
use cluster::metadata::{ApplyError, Image, MetadataRecord, control};
use cluster::quorum::Quorum;
use protocol::records::batch::BatchView;
use reactor::host;
use reactor::log_limit::FailureStreak;
use storage::log::Log;

use crate::metadata::active::ActiveController;
use crate::metadata::feed::MetadataFeed;
use crate::metadata::maintenance::{SnapshotContents, SnapshotPoint};
use crate::metadata::reader::MetadataReader;
use crate::metadata::replay::ReplayState;
use crate::metadata::{ControllerError, cost};
use crate::metrics::Metrics;
use crate::partition::records::for_each_batch;
use crate::promise::Notifier;
use crate::workload::Workload;

pub(super) struct CommittedState {
    log: Rc<Log>,
    feed: Rc<MetadataFeed>,
    /// Without a broker, the feed leaves the partitions out. Its cores need none, and they are the bulk of
    /// the metadata.
    has_broker: bool,
    changes: Rc<Notifier>,
    /// Copied on write while a helper thread reads it.
    controller: RefCell<Arc<Controller>>,
    /// The offset after the last applied record.
    end_offset: Cell<i64>,
    high_watermark: Cell<i64>,
    /// The last applied offset that ends a batch outside a metadata transaction.
    snapshot_offset: Cell<i64>,
    /// The control records' state as of the last applied batch.
    quorum: RefCell<control::Quorum>,
    /// The timestamp of the last applied batch, unless that came from a snapshot or an earlier run.
    last_timestamp_ms: Cell<Option<i64>>,
    read_failures: FailureStreak,
}

/// A long run of partition changes is applied in parts of this many records.
const PART_RECORDS: usize = 1024;
const READ_BACKOFF: Duration = Duration::from_millis(100);

impl CommittedState {
    pub(super) fn new(
        contents: ReplayState,
        log: Rc<Log>,
        active: Rc<ActiveController>,
        metrics: Rc<Metrics>,
        changes: Rc<Notifier>,
    ) -> Self {
        let ReplayState { state_machine, records, end_offset, quorum, .. } = contents;
        // A broker needs the history, to learn which of its stored replicas are obsolete.
        let has_broker = records.is_some();
        let feed = MetadataFeed::new(active, metrics, if has_broker { 0 } else { end_offset });
        match records {
            Some(records) => feed.append(records),
            None if end_offset > 0 => feed.start_with(without_partitions(state_machine.image())),
            None => {}
        }
        feed.raise_kraft_version(quorum.level());
        feed.commit(end_offset);
        Self {
            log,
            feed,
            has_broker,
            changes,
            snapshot_offset: Cell::new(if state_machine.image().is_in_transaction() {
                0
            } else {
                end_offset
            }),
            controller: RefCell::new(Arc::new(state_machine)),
            end_offset: Cell::new(end_offset),
            high_watermark: Cell::new(end_offset),
            quorum: RefCell::new(quorum),
            last_timestamp_ms: Cell::new(None),
            read_failures: FailureStreak::default(),
        }
    }

    pub(super) fn feed(&self) -> &Rc<MetadataFeed> {
        &self.feed
    }

    pub(super) fn controller(&self) -> Ref<'_, Controller> {
        Ref::map(self.controller.borrow(), Arc::as_ref)
    }

    /// The present state, for a helper thread.
    pub(super) fn share(&self) -> Arc<Controller> {
        self.controller.borrow().clone()
    }

    pub(super) fn end_offset(&self) -> i64 {
        self.end_offset.get()
    }

    pub(super) fn high_watermark(&self) -> i64 {
        self.high_watermark.get()
    }

    pub(super) fn is_behind(&self) -> bool {
        self.end_offset() < self.high_watermark()
    }

    pub(super) fn commit(&self, high_watermark: i64) {
        self.high_watermark.set(self.high_watermark().max(high_watermark));
        self.changes.notify_all();
    }

    /// Gives the state machine the content of the quorum's control records. They must all be committed.
    pub(super) fn set_quorum(&self, quorum: &Quorum) {
        let voter_ids = quorum.voters().iter().map(|voter| voter.voter_id);
        Arc::make_mut(&mut self.controller.borrow_mut()).set_quorum(quorum.kraft_version(), voter_ids);
    }

    /// Replaces the state with that of a fetched snapshot.
    pub(super) fn replace(&self, controller: Controller, end_offset: i64, quorum: control::Quorum) {
        self.feed.raise_kraft_version(quorum.level());
        self.quorum.replace(quorum);
        self.last_timestamp_ms.set(None);
        let image = controller.image();
        self.feed
            .skip_to(if self.has_broker { image.clone() } else { without_partitions(image) }, end_offset);
        self.replace_controller(controller);
        self.end_offset.set(end_offset);
        self.snapshot_offset.set(end_offset);
        self.commit(end_offset);
    }

    /// Waits for the end of a batch that is being applied. Inside a metadata transaction, the state is ahead
    /// of what a snapshot may cover.
    pub(super) async fn snapshot_point(&self) -> SnapshotPoint {
        let is_at_point = || self.snapshot_offset.get() == self.end_offset();
        self.changes
            .until(|| (is_at_point() || self.controller().image().is_in_transaction()).then_some(()))
            .await;
        let offset = self.snapshot_offset.get();
        let mut contents = None;
        if let Some(last_timestamp_ms) = self.last_timestamp_ms.get().filter(|_| is_at_point()) {
            let (state, quorum) = (self.share(), self.quorum.borrow().clone());
            let image =
                Workload::of(cost::of_copying(state.image())).run(move || state.image().clone()).await;
            contents = Some(SnapshotContents { image, quorum, last_timestamp_ms });
        }
        self.feed.carried_out(offset).await;
        SnapshotPoint { offset, contents }
    }

    /// Applies records towards the high watermark. After an error the state must not be used.
    pub(super) async fn advance(&self) -> Result<(), ControllerError> {
        // The end of what this call has applied. If the state's differs, a snapshot has overtaken it.
        let position = Cell::new(self.end_offset());
        let each = async |batch: &BatchView<'_>| self.apply_batch(batch, &position).await;
        match for_each_batch(&self.log, position.get(), self.high_watermark(), each).await {
            _ if position.get() != self.end_offset() => {}
            Ok(()) => _ = self.read_failures.succeeded(host().now_ns()),
            Err(ControllerError::Log(error)) if error.is_transient() => {
                if let Some(failing_for) = self.read_failures.failed(host().now_ns()) {
                    tracing::warn!(%error, ?failing_for, "failed to read committed metadata; retrying");
                }
                host().sleep(READ_BACKOFF).await;
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Decodes a batch, yielding often. Nobody sees part of it, except of a run of partition changes.
    async fn apply_batch(&self, batch: &BatchView<'_>, position: &Cell<i64>) -> Result<(), ControllerError> {
        let mut part: Vec<(i64, MetadataRecord)> =
            Vec::with_capacity(RECORDS_MAX.min(batch.count() as usize));
        let mut reader = MetadataReader::new(|record, offset| {
            if part.len() >= PART_RECORDS && part.last().is_some_and(|(_, last)| may_split(last, &record)) {
                self.apply(std::mem::take(&mut part), offset, position)?;
            }
            part.push((offset, record));
            Ok(())
        });
        reader.quorum = self.quorum.borrow().clone();
        reader.batch(batch, None).await?;
        let quorum = std::mem::take(&mut reader.quorum);
        drop(reader);
        self.feed.raise_kraft_version(quorum.level());
        let workload = Workload::of(cost::of_applying(&part, self.controller().image()));
        match workload {
            Workload::Small => self.apply(part, batch.next_offset(), position)?,
            Workload::Large => self.apply_to_copy(part, batch.next_offset(), position).await?,
        }
        self.quorum.replace(quorum);
        self.last_timestamp_ms.set(Some(batch.max_timestamp()));
        if !self.controller().image().is_in_transaction() {
            self.snapshot_offset.set(batch.next_offset());
        }
        Ok(())
    }

    fn apply(
        &self,
        mut records: Vec<(i64, MetadataRecord)>,
        end_offset: i64,
        position: &Cell<i64>,
    ) -> Result<(), ControllerError> {
        self.check_not_replaced(position)?;
        replay(Arc::make_mut(&mut self.controller.borrow_mut()), &mut records, self.has_broker)?;
        self.deliver(records, end_offset, position);
        Ok(())
    }

    /// Like [`Self::apply`], on a helper thread. The core goes on reading the previous state meanwhile.
    async fn apply_to_copy(
        &self,
        mut records: Vec<(i64, MetadataRecord)>,
        end_offset: i64,
        position: &Cell<i64>,
    ) -> Result<(), ControllerError> {
        self.check_not_replaced(position)?;
        let (state, has_broker) = (self.share(), self.has_broker);
        let replaying = Workload::Large.run(move || {
            let mut copy = Arc::unwrap_or_clone(state);
            replay(&mut copy, &mut records, has_broker).map(|()| (copy, records))
        });
        let (controller, records) = replaying.await?;
        self.check_not_replaced(position)?;
        self.replace_controller(controller);
        self.deliver(records, end_offset, position);
        Ok(())
    }

    fn check_not_replaced(&self, position: &Cell<i64>) -> Result<(), ControllerError> {
        if position.get() != self.end_offset() {
            return Err(ControllerError::Record { offset: position.get(), why: "replaced".to_owned() });
        }
        Ok(())
    }

    fn replace_controller(&self, controller: Controller) {
        let previous = self.controller.replace(Arc::new(controller));
        Workload::of(previous.image().topics.partition_count()).discard(previous);
    }

    fn deliver(&self, records: Vec<(i64, MetadataRecord)>, end_offset: i64, position: &Cell<i64>) {
        position.set(end_offset);
        self.end_offset.set(end_offset);
        self.feed.append(records);
        self.feed.commit(end_offset);
        self.feed.record_progress();
        self.changes.notify_all();
    }
}

/// Leaves the records that the feed needs.
fn replay(
    controller: &mut Controller,
    records: &mut Vec<(i64, MetadataRecord)>,
    has_broker: bool,
) -> Result<(), ApplyError> {
    records.iter().try_for_each(|(offset, record)| controller.replay(record, *offset))?;
    records.retain(|(_, record)| has_broker || !is_of_partition(record));
    Ok(())
}

fn without_partitions(image: &Image) -> Image {
    let mut rest = Image::new(&*image.cluster_id);
    for record in image.records().filter(|record| !is_of_partition(record)) {
        rest.apply(&record, image.offset).expect("no other record refers to a partition");
    }
    rest
}

fn is_of_partition(record: &MetadataRecord) -> bool {
    matches!(record, MetadataRecord::Partition(_) | MetadataRecord::PartitionChange(_))
}

/// Whether the metadata is consistent between two records of one decision. Partitions change independently.
pub(super) fn may_split(before: &MetadataRecord, after: &MetadataRecord) -> bool {
    matches!((before, after), (MetadataRecord::PartitionChange(_), MetadataRecord::PartitionChange(_)))
}

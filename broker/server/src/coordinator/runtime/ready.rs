//! A loaded state machine with its log. Appends and applies decided records, and reports to the state machine
//! which writes are not replicated yet.

use std::rc::Rc;

use cluster::machine::{Change, Machine, ProducerEpoch, Timestamp, Write};
use protocol::primitives::EncodeError;
use protocol::records::batch::BatchHeader;
use protocol::records::builder::{BatchBuilder, BatchFull};
use storage::Error;
use storage::log::{AppendError, Log};

use crate::partition::Partition;
use crate::partition::transactions::Marker;

/// Called with a state machine just before it is dropped.
pub(super) type UnloadHook<M> = Rc<dyn Fn(&M)>;

pub(super) struct Ready<M> {
    on_unload: UnloadHook<M>,
    pub(super) machine: M,
    pub(super) log: Rc<Log>,
    /// The end offset of the last write made while the partition had no other replica. Such writes need only
    /// one fsync, so the state machine does not track them and every response waits for them.
    untracked_end: i64,
    /// The end offset of the last write that the state machine has applied.
    applied_end: i64,
}

impl<M> Drop for Ready<M> {
    fn drop(&mut self) {
        (self.on_unload)(&self.machine);
    }
}

/// Why decided records could not be written to the log.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum WriteError {
    #[error("{0}")]
    Log(#[from] AppendError),
    #[error("{0}")]
    Lost(#[from] Error),
    #[error("an earlier write was rolled back")]
    RolledBack,
    /// The state machines' size limits should prevent this, but it must not crash the broker.
    #[error("failed to encode a record: {0}")]
    Record(#[from] EncodeError),
    #[error("{0}")]
    Batch(#[from] BatchFull),
}

impl<M: Machine> Ready<M> {
    pub(super) fn new(machine: M, log: Rc<Log>, on_unload: UnloadHook<M>) -> Self {
        Self { on_unload, machine, log, untracked_end: 0, applied_end: 0 }
    }

    pub(super) fn is_ahead_of_log(&self) -> bool {
        self.applied_end > self.log.end_offset()
    }

    /// Returns the high watermark at which it is safe to respond to a command that writes no records.
    pub(super) fn depends_on(&mut self, partition: &Partition, command: &M::Command) -> i64 {
        self.machine.note_high_watermark(partition.high_watermark(&self.log));
        let tracked = self.machine.depends_on(command);
        tracked.map_or_else(|| self.log.end_offset(), |offset| offset.max(self.untracked_end))
    }

    /// Whether the log has seen a newer epoch of the producer.
    pub(super) fn is_producer_fenced(&self, producer: ProducerEpoch) -> bool {
        self.log.producers().get(producer.producer_id).is_some_and(|known| known.epoch > producer.epoch)
    }

    /// Appends records as one atomic batch and applies them.
    pub(super) fn write(
        &mut self,
        partition: &Rc<Partition>,
        records: &[M::Record],
        transaction: Option<ProducerEpoch>,
        now: Timestamp,
    ) -> Result<(), WriteError> {
        if records.is_empty() {
            return Ok(());
        }
        let plain = BatchHeader::default();
        let header = transaction.map_or(plain, |ProducerEpoch { producer_id, epoch }| BatchHeader {
            transactional: true,
            producer_id,
            producer_epoch: epoch,
            ..plain
        });
        let mut batch = BatchBuilder::new(header);
        for record in records {
            let record = M::to_bytes(record)?;
            batch.append(now.0, Some(&record.key), record.value.as_deref(), &[])?;
        }
        partition.append_internal(&self.log, &batch.build()?)?;
        self.applied_end = self.log.end_offset();
        for record in records {
            if let Some(producer) = transaction {
                self.machine.apply_pending(record, producer.producer_id);
            } else {
                self.track_write(partition, Change::Record(record));
                self.machine.apply(record);
            }
        }
        Ok(())
    }

    /// Applies a transaction marker that was just appended.
    pub(super) fn end_transaction(&mut self, partition: &Partition, marker: &Marker) {
        let producer_id = marker.producer.producer_id;
        self.applied_end = self.log.end_offset();
        self.track_write(partition, Change::Marker { producer_id });
        self.machine.end_transaction(producer_id, marker.is_commit);
    }

    fn track_write(&mut self, partition: &Partition, change: Change<'_, M::Record>) {
        let end_offset = self.log.end_offset();
        if partition.is_sole_replica() {
            self.untracked_end = end_offset;
        } else {
            self.machine.note_unreplicated(&Write { change, end_offset, is_inherited: false });
        }
    }
}

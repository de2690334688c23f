//! What the quorum knows of the log: its start and end, where its epochs begin, and its voters records.

use protocol::messages::voters_record::Voter;
use protocol::records::batch::{BatchView, batches};
use protocol::records::compression::Decompressor;
use protocol::records::control::ControlRecord;

use super::history::{BatchId, RecentBatches};
use super::voters::VoterSet;
use crate::metadata::control::{self, KRAFT_VERSION};

/// Names a snapshot by the offset after its last record, and that record's epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SnapshotId {
    pub end_offset: i64,
    pub epoch: i32,
}

/// An index of the durable metadata log.
#[derive(Clone, Debug, Default)]
pub struct LogIndex {
    /// The end of what only snapshots hold.
    start: SnapshotId,
    end_offset: i64,
    /// The epochs after that of `start`, each with its first offset.
    epochs: Vec<(i32, i64)>,
    /// The voters records with their offsets. The one from a snapshot has offset -1.
    voters: Vec<(i64, VoterSet)>,
    snapshot: Option<SnapshotId>,
    pub(super) recent: RecentBatches,
    pub(super) completeness: Completeness,
}

/// Whether a log has every record that this replica has ever acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Completeness {
    #[default]
    Complete,
    /// It is empty: either the quorum is new too, or the log was lost.
    Unknown,
    Incomplete,
}

/// What verified batches add to the index once they are durable.
#[derive(Debug)]
pub(super) struct Extension {
    end_offset: i64,
    last_epoch: i32,
    epochs: Vec<(i32, i64)>,
    voters: Vec<(i64, VoterSet)>,
    batches: Vec<BatchId>,
}

impl LogIndex {
    /// An empty log after `snapshot`, whose control records are in `quorum`. Without a snapshot, `quorum`
    /// holds the initial voters, if the directory was formatted with any.
    pub fn new(snapshot: Option<SnapshotId>, quorum: &control::Quorum) -> Result<Self, String> {
        let snapshot = snapshot.filter(|id| id.end_offset > 0);
        let mut index = Self::after(snapshot);
        if let Some(record) = quorum.voters_record() {
            let record = record.map_err(|error| format!("a voters record is malformed: {error}"))?;
            index.voters.push((-1, VoterSet::from_record(record)?));
        }
        Ok(index)
    }

    pub(super) fn after(snapshot: Option<SnapshotId>) -> Self {
        let start = snapshot.unwrap_or_default();
        Self { start, end_offset: start.end_offset, snapshot, ..Self::default() }
    }

    /// Adds the next batch of the log at startup. Batches that the snapshot covers are ignored.
    pub fn push(&mut self, batch: &BatchView<'_>) -> Result<(), String> {
        if batch.next_offset() > self.start.end_offset {
            let mut extension = self.extension();
            // Early versions of Millstream wrote in the first epoch, even after later ones of Apache Kafka.
            extension.last_epoch = extension.last_epoch.min(batch.leader_epoch());
            extension.push(batch)?;
            self.extend(extension);
        }
        Ok(())
    }

    /// Records that the log was begun again, and has not caught up since. That is so for a new directory.
    pub fn set_incomplete(&mut self) {
        self.completeness =
            if self.end_offset == 0 { Completeness::Unknown } else { Completeness::Incomplete };
    }

    /// Records a batch that an earlier run saw committed. A log that ends before it is incomplete.
    pub fn set_committed(&mut self, batch: BatchId) {
        if self.recent.contains(batch) {
            self.recent.commit(batch.end_offset);
        } else if self.end_offset < batch.end_offset {
            self.completeness = Completeness::Incomplete;
        } else if batch.end_offset <= self.start.end_offset {
            self.recent.prepend_committed(batch);
        }
    }

    pub fn end_offset(&self) -> i64 {
        self.end_offset
    }

    /// The epoch of the last record, which may be in the snapshot.
    pub(crate) fn last_epoch(&self) -> i32 {
        self.epochs.last().map_or(self.start.epoch, |(epoch, _)| *epoch)
    }

    /// The level of `kraft.version`. Its record is always in one batch with the first voters record.
    pub fn kraft_version(&self) -> i16 {
        if self.voters.is_empty() { 0 } else { KRAFT_VERSION }
    }

    /// The latest voters that the log names.
    pub fn voters(&self) -> Option<&[Voter]> {
        self.voter_set().map(|voters| &**voters)
    }

    pub(super) fn voter_set(&self) -> Option<&VoterSet> {
        self.voters.last().map(|(_, voters)| voters)
    }

    /// The voters before the latest voters record.
    pub(super) fn previous_voters(&self) -> Option<&VoterSet> {
        self.voters.iter().rev().nth(1).map(|(_, voters)| voters)
    }

    /// Whether there is a voters record at or after `offset`.
    pub(super) fn changes_voters_from(&self, offset: i64) -> bool {
        self.voters.last().is_some_and(|(at, _)| *at >= offset)
    }

    pub(super) fn start_offset(&self) -> i64 {
        self.start.end_offset
    }

    pub(super) fn snapshot(&self) -> Option<SnapshotId> {
        self.snapshot
    }

    /// Orders logs by how recent they are.
    pub(super) fn recency(&self) -> (i32, i64) {
        (self.last_epoch(), self.end_offset)
    }

    /// The latest epoch up to `epoch` that has records, and its end offset. `None` if that is before the
    /// start.
    pub(super) fn end_of_epoch(&self, epoch: i32) -> Option<(i32, i64)> {
        let later = self.epochs.partition_point(|(it, _)| *it <= epoch);
        let found = later.checked_sub(1).map_or(self.start.epoch, |at| self.epochs[at].0);
        let end_offset = self.epochs.get(later).map_or(self.end_offset, |(_, start)| *start);
        (found <= epoch).then_some((found, end_offset))
    }

    /// Verifies that batches continue the log, up to the first that is incomplete or later than `epoch`.
    /// Returns the length of those before it.
    pub(super) fn verify(&self, bytes: &[u8], epoch: i32) -> Result<(usize, Extension), String> {
        let (mut length, mut extension) = (0, self.extension());
        for batch in batches(bytes) {
            let batch = batch.map_err(|error| error.to_string())?;
            // Kafka: a deposed leader can send records of its successor, which it wrote under the response.
            if batch.leader_epoch() > epoch {
                break;
            }
            batch.verify_crc().map_err(|error| error.to_string())?;
            extension.push(&batch)?;
            length += batch.batch_len();
        }
        Ok((length, extension))
    }

    fn extension(&self) -> Extension {
        let (last_epoch, end_offset) = self.recency();
        Extension { end_offset, last_epoch, epochs: Vec::new(), voters: Vec::new(), batches: Vec::new() }
    }

    pub(super) fn extend(&mut self, extension: Extension) {
        self.end_offset = extension.end_offset;
        self.epochs.extend(extension.epochs);
        self.voters.extend(extension.voters);
        extension.batches.into_iter().for_each(|batch| self.recent.push(batch));
    }

    /// The voters fall back to the last record that remains.
    pub(super) fn truncate(&mut self, end_offset: i64) {
        self.end_offset = end_offset;
        self.epochs.retain(|(_, start)| *start < end_offset);
        self.voters.retain(|(offset, _)| *offset < end_offset);
        self.recent.truncate(end_offset);
    }

    pub(super) fn record_snapshot(&mut self, id: SnapshotId) {
        self.snapshot = self.snapshot.max(Some(id).filter(|id| id.end_offset > 0));
    }

    pub(super) fn trim(&mut self, start_offset: i64) {
        let end_offset = start_offset.min(self.snapshot.map_or(0, |id| id.end_offset));
        if end_offset <= self.start.end_offset {
            return;
        }
        let covered = self.epochs.partition_point(|(_, start)| *start < end_offset);
        let epoch = self.epochs.drain(..covered).next_back().map_or(self.start.epoch, |(epoch, _)| epoch);
        self.start = SnapshotId { end_offset, epoch };
        let covered = self.voters.partition_point(|(offset, _)| *offset < end_offset);
        self.voters.drain(..covered.saturating_sub(1));
    }
}

impl Extension {
    fn push(&mut self, batch: &BatchView<'_>) -> Result<(), String> {
        let (offset, epoch) = (batch.base_offset(), batch.leader_epoch());
        if offset != self.end_offset || epoch < self.last_epoch {
            return Err(format!(
                "the batch at offset {offset} of epoch {epoch} does not continue a log that ends at \
                 offset {} in epoch {}",
                self.end_offset, self.last_epoch
            ));
        }
        if batch.next_offset() <= offset || batch.has_producer_id() {
            return Err(format!("the batch at offset {offset} is empty or has a producer id"));
        }
        if batch.is_control() {
            self.push_voters(batch).map_err(|why| format!("the control batch at offset {offset}: {why}"))?;
        }
        self.batches.push(BatchId::of(batch, self.last_epoch));
        if epoch > self.last_epoch {
            self.epochs.push((epoch, offset));
        }
        (self.last_epoch, self.end_offset) = (epoch, batch.next_offset());
        Ok(())
    }

    /// A batch is committed or truncated whole, so its voters record counts as being at its last offset.
    fn push_voters(&mut self, batch: &BatchView<'_>) -> Result<(), String> {
        let mut decompressor = Decompressor::new();
        for record in
            batch.records(&mut decompressor, CONTROL_BYTES_MAX).map_err(|error| error.to_string())?
        {
            let record = record.map_err(|error| error.to_string())?;
            let record = ControlRecord::decode(&record).map_err(|error| error.to_string())?;
            if let ControlRecord::KRaftVoters(record) = record {
                self.voters.push((batch.last_offset(), VoterSet::from_record(record)?));
            }
        }
        Ok(())
    }
}

const CONTROL_BYTES_MAX: usize = 8 << 20;

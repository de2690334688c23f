//! The share coordinator's state machine for one partition of `__share_group_state`.
//!
//! For each share group and partition it stores the start offset and the delivery states beyond it. The group
//! coordinator initializes and deletes that state, and the partition's leader reads and updates it. The state
//! epoch fences a leader that missed a reset, and the leader epoch one that was replaced.
//!
//! An update needs the records before it, so the topic cannot be compacted. Instead, [`Command::Snapshot`]
//! writes all state again, after which the log before it can be deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use protocol::ids::Uuid;
use protocol::primitives::{DecodeError, EncodeError};

use crate::controller::ApiError;
use crate::machine::{
    Decision, KeyValue, Machine, Moment, ProducerEpoch, Ticket, TicketReply, Timestamp, Uptime,
};
use crate::metadata::Image;

mod batches;
mod entry;
mod operation;
mod record;
mod stored;

use entry::Entry;
use operation::Target;
pub use operation::{Operation, Outcome};
pub use record::ShareStateRecord;
pub use stored::{ShareKey, StateBatch, StateSummary, StateUpdate, StoredState};

pub const SHARE_STATE_TOPIC: &str = "__share_group_state";

/// The state of the share partitions whose keys hash to one partition of the topic.
#[derive(Debug)]
pub struct ShareStates {
    settings: Arc<ShareStateSettings>,
    entries: BTreeMap<ShareKey, Entry>,
    /// Keys of deleted topics whose tombstones are still to be written.
    obsolete: BTreeSet<ShareKey>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareStateSettings {
    /// share.coordinator.snapshot.update.records.per.snapshot
    pub updates_per_snapshot: usize,
}

#[derive(Clone, Debug)]
pub enum Command {
    Operate(Ticket, ShareKey, Operation),
    /// Writes one batch of snapshots, from the given key or else from the first.
    Snapshot(Ticket, Option<ShareKey>),
    TopicDeleted(Uuid),
    Tick,
}

pub type Reply = Result<Outcome, ApiError>;

/// The size at which a batch of snapshots or tombstones is complete.
const STEP_BYTES: usize = 128 << 10;
/// The approximate sizes of a record without its group id and state batches, and of a state batch.
const RECORD_BYTES: usize = 80;
const STATE_BATCH_BYTES: usize = 20;

impl Default for ShareStateSettings {
    fn default() -> Self {
        Self { updates_per_snapshot: 500 }
    }
}

impl ShareStates {
    /// The number of share partitions that have state.
    pub fn count(&self) -> usize {
        self.entries.len()
    }

    /// The share partitions that have state.
    pub fn summaries(&self) -> impl Iterator<Item = (&ShareKey, StateSummary)> {
        self.entries.iter().map(|(key, entry)| (key, entry.summary))
    }

    fn operate(
        &self,
        key: &ShareKey,
        operation: Operation,
        image: &Image,
        now: Timestamp,
    ) -> Decision<ShareStateRecord, Reply> {
        let target = Target {
            key,
            entry: self.entries.get(key),
            exists: image.topics.by_id(key.topic).is_some_and(|it| it.partition(key.partition).is_some()),
            updates_per_snapshot: self.settings.updates_per_snapshot,
            now,
        };
        target.decide(operation).map_or_else(|error| Decision::reply_only(Err(error)), |it| it.map(Ok))
    }

    fn snapshot(
        &self,
        from: Option<ShareKey>,
        image: &Image,
        now: Timestamp,
    ) -> Decision<ShareStateRecord, Reply> {
        let (mut records, mut bytes) = (Vec::new(), 0);
        for (key, entry) in
            self.entries.range((from.map_or(Bound::Unbounded, Bound::Included), Bound::Unbounded))
        {
            if bytes >= STEP_BYTES {
                return Decision { records, reply: Ok(Outcome::Unfinished(key.clone())) };
            }
            bytes += RECORD_BYTES + key.group.len() + entry.batches.len() * STATE_BATCH_BYTES;
            records.push(match image.topics.by_id(key.topic) {
                Some(_) => ShareStateRecord::Snapshot(key.clone(), entry.next_snapshot(now)),
                // The topic was deleted while no coordinator was running.
                None => ShareStateRecord::Tombstone(key.clone()),
            });
        }
        Decision { records, reply: Ok(Outcome::Done) }
    }

    fn next_tombstones(&mut self) -> Vec<ShareStateRecord> {
        let (mut records, mut bytes) = (Vec::new(), 0);
        while bytes < STEP_BYTES
            && let Some(key) = self.obsolete.pop_first()
        {
            bytes += RECORD_BYTES + key.group.len();
            records.push(ShareStateRecord::Tombstone(key));
        }
        records
    }

    /// A pruned log may begin with updates. Their key's snapshot or tombstone follows.
    fn entry(&mut self, key: &ShareKey) -> &mut Entry {
        self.entries.entry(key.clone()).or_insert(Entry::EMPTY)
    }
}

impl Machine for ShareStates {
    type Settings = ShareStateSettings;
    type Command = Command;
    type Record = ShareStateRecord;
    type Reply = Reply;
    type Damage = DecodeError;

    const SUBJECT: &'static str = "share partitions";
    const PAUSES_IN_STALLS: bool = false;

    fn new(settings: Arc<ShareStateSettings>) -> Self {
        Self { settings, entries: BTreeMap::new(), obsolete: BTreeSet::new() }
    }

    fn decide(
        &mut self,
        command: Command,
        image: &Image,
        now: Moment,
    ) -> Decision<ShareStateRecord, Vec<TicketReply<Reply>>> {
        let (ticket, decision) = match command {
            Command::Operate(ticket, key, operation) => {
                (ticket, self.operate(&key, operation, image, now.wall))
            }
            Command::Snapshot(ticket, from) => (ticket, self.snapshot(from, image, now.wall)),
            Command::TopicDeleted(topic) => {
                self.obsolete.extend(self.entries.keys().filter(|key| key.topic == topic).cloned());
                return Decision::reply_only(Vec::new());
            }
            Command::Tick => return Decision { records: self.next_tombstones(), reply: Vec::new() },
        };
        decision.map(|reply| vec![TicketReply { ticket, reply }])
    }

    fn apply(&mut self, record: &ShareStateRecord) {
        match record {
            ShareStateRecord::Snapshot(key, snapshot) => self.entry(key).apply_snapshot(snapshot),
            ShareStateRecord::Update(key, update) => self.entry(key).apply_update(update),
            ShareStateRecord::Tombstone(key) => _ = self.entries.remove(key),
        }
    }

    // Share state is never part of a transaction.
    fn apply_pending(&mut self, _record: &ShareStateRecord, _producer_id: i64) {}

    fn end_transaction(&mut self, _producer_id: i64, _is_committed: bool) {}

    fn transaction_of(_command: &Command) -> Option<ProducerEpoch> {
        None
    }

    fn loaded(
        &mut self,
        _image: &Image,
        _now: Moment,
    ) -> Decision<ShareStateRecord, Vec<TicketReply<Reply>>> {
        Decision::reply_only(Vec::new())
    }

    fn deadline(&self) -> Option<Uptime> {
        (!self.obsolete.is_empty()).then_some(Uptime(0))
    }

    fn tick() -> Command {
        Command::Tick
    }

    fn may_write(command: &Command) -> bool {
        !matches!(command, Command::Operate(_, _, Operation::ReadSummary) | Command::TopicDeleted(_))
    }

    fn needs_replicas(command: &Command) -> bool {
        Self::may_write(command)
    }

    fn to_bytes(record: &ShareStateRecord) -> Result<KeyValue, EncodeError> {
        record.to_bytes()
    }

    fn from_bytes(key: &[u8], value: Option<&[u8]>) -> Result<Option<ShareStateRecord>, DecodeError> {
        ShareStateRecord::from_bytes(key, value)
    }
}

#[cfg(test)]
mod tests;

//! The operations on one share partition's state, with Kafka's checks in Kafka's order.

use protocol::error_code::ErrorCode;
use protocol::messages::ShareUpdateValue;

use super::entry::Entry;
use super::record::ShareStateRecord;
use super::stored::{ShareKey, StateSummary, StateUpdate, StoredState};
use crate::controller::ApiError;
use crate::machine::{Decision, Timestamp};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Creates the state, or resets it.
    Initialize {
        state_epoch: i32,
        start_offset: i64,
    },
    /// Returns the state to a leader, and fences the earlier leaders.
    Read {
        leader_epoch: i32,
    },
    Write(StateUpdate),
    Delete,
    ReadSummary,
}

/// The result of a successful command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Done,
    State(StoredState),
    Summary(StateSummary),
    /// The command has to be repeated from this key.
    Unfinished(ShareKey),
}

/// The share partition that an operation is decided for.
pub(super) struct Target<'a> {
    pub(super) key: &'a ShareKey,
    pub(super) entry: Option<&'a Entry>,
    /// Whether the metadata has the partition.
    pub(super) exists: bool,
    pub(super) updates_per_snapshot: usize,
    pub(super) now: Timestamp,
}

type Decided = Result<Decision<ShareStateRecord, Outcome>, ApiError>;

/// Far more than the largest window of records in flight needs. A snapshot of this many takes 5 MB.
const BATCHES_MAX: usize = 250_000;

impl Target<'_> {
    pub(super) fn decide(&self, operation: Operation) -> Decided {
        check_not_negative("partition id", self.key.partition)?;
        match operation {
            Operation::Initialize { state_epoch, start_offset } => self.initialize(state_epoch, start_offset),
            Operation::Read { leader_epoch } => self.read(leader_epoch),
            Operation::Write(write) => self.write(write),
            Operation::Delete => {
                self.check_exists()?;
                let tombstone = self.entry.map(|_| ShareStateRecord::Tombstone(self.key.clone()));
                Ok(Decision { records: Vec::from_iter(tombstone), reply: Outcome::Done })
            }
            Operation::ReadSummary => {
                self.check_exists()?;
                let summary = self.entry.map_or(StateSummary::UNINITIALIZED, |it| it.summary);
                Ok(Decision::reply_only(Outcome::Summary(summary)))
            }
        }
    }

    fn initialize(&self, state_epoch: i32, start_offset: i64) -> Decided {
        check_not_negative("state epoch", state_epoch)?;
        if i16::try_from(self.key.group.len()).is_err() {
            return Err(invalid("The group id is too long."));
        }
        if self.entry.is_some_and(|it| state_epoch < it.summary.state_epoch) {
            return Err(fenced_state_epoch());
        }
        self.check_exists()?;
        // Unlike in Kafka, a late retry does not erase what was acknowledged since the first attempt.
        if self.entry.is_some_and(|it| it.was_initialized_with(state_epoch, start_offset)) {
            return Ok(Decision::reply_only(Outcome::Done));
        }
        let reset = self.entry.unwrap_or(&Entry::EMPTY).reset(state_epoch, start_offset);
        Ok(Decision { records: vec![self.snapshot(&reset)], reply: Outcome::Done })
    }

    fn read(&self, leader_epoch: i32) -> Decided {
        check_not_negative("leader epoch", leader_epoch)?;
        let entry = self.entry_for_leader("Read", leader_epoch)?;
        self.check_exists()?;
        let fence = (leader_epoch > entry.summary.leader_epoch)
            .then(|| self.record(entry, ShareUpdateValue { leader_epoch, ..entry.empty_update() }));
        Ok(Decision { records: Vec::from_iter(fence), reply: Outcome::State(entry.stored()) })
    }

    fn write(&self, write: StateUpdate) -> Decided {
        check_not_negative("leader epoch", write.leader_epoch)?;
        check_not_negative("state epoch", write.state_epoch)?;
        let entry = self.entry_for_leader("Write", write.leader_epoch)?;
        // Unlike in Kafka, a higher epoch is fenced too: it belongs to a deleted group of the same name.
        if write.state_epoch != entry.summary.state_epoch {
            return Err(fenced_state_epoch());
        }
        self.check_exists()?;
        let passed = entry.batches.partition_point(|it| it.last_offset < write.start_offset);
        if entry.batches.len() - passed + write.batches.len() > BATCHES_MAX {
            return Err(invalid(format!(
                "A share partition cannot have more than {BATCHES_MAX} state batches."
            )));
        }
        let update = entry.update_for(write);
        assert!(update.start_offset >= entry.summary.start_offset, "only a reset lowers the start offset");
        Ok(Decision { records: vec![self.record(entry, update)], reply: Outcome::Done })
    }

    fn entry_for_leader(&self, operation: &str, leader_epoch: i32) -> Result<&Entry, ApiError> {
        let missing =
            || invalid(format!("{operation} operation on uninitialized share partition not allowed."));
        let entry = self.entry.ok_or_else(missing)?;
        if leader_epoch < entry.summary.leader_epoch {
            let message = "The leader epoch in the request is older than the epoch on the broker.";
            return Err(ApiError::new(ErrorCode::FENCED_LEADER_EPOCH, message));
        }
        Ok(entry)
    }

    fn check_exists(&self) -> Result<(), ApiError> {
        let message = "This server does not host this topic-partition.";
        if self.exists { Ok(()) } else { Err(ApiError::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, message)) }
    }

    /// The update's record, or a snapshot that includes it if one is due.
    fn record(&self, entry: &Entry, update: ShareUpdateValue) -> ShareStateRecord {
        if entry.updates_since_snapshot < self.updates_per_snapshot {
            return ShareStateRecord::Update(self.key.clone(), update);
        }
        let mut updated = entry.clone();
        updated.apply_update(&update);
        self.snapshot(&updated)
    }

    fn snapshot(&self, entry: &Entry) -> ShareStateRecord {
        ShareStateRecord::Snapshot(self.key.clone(), entry.next_snapshot(self.now))
    }
}

fn check_not_negative(what: &str, number: i32) -> Result<(), ApiError> {
    if number < 0 { Err(invalid(format!("The {what} cannot be a negative number."))) } else { Ok(()) }
}

fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::INVALID_REQUEST, message)
}

fn fenced_state_epoch() -> ApiError {
    let message = "The coordinator rejected the request because the state epoch did not match.";
    ApiError::new(ErrorCode::FENCED_STATE_EPOCH, message)
}

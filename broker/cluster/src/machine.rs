//! Types shared by this crate's state machines.
//!
//! A state machine's history is a log of records. Deciding yields the records to append and the reply;
//! applying updates the state from a record. Recovery runs the same `apply` in a loop. A state machine that
//! loses its log is dropped, so nothing is ever undone.

use std::collections::BTreeMap;
use std::sync::Arc;

use protocol::primitives::EncodeError;

use crate::metadata::Image;

/// Milliseconds since the Unix epoch. Always passed in, because this crate reads no clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Timestamp(pub i64);

/// Monotonic milliseconds from an arbitrary origin, so that setting the wall clock expires no session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Uptime(pub i64);

/// The time of a decision on both clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    /// Used for timestamps in records and for comparisons with them.
    pub wall: Timestamp,
    /// Used for timeouts.
    pub uptime: Uptime,
}

/// Identifies a request until it gets its reply. The state machine's driver assigns the numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// A reply with the ticket of its request, which may have arrived much earlier.
#[derive(Clone, Debug, PartialEq)]
pub struct TicketReply<Reply> {
    pub ticket: Ticket,
    pub reply: Reply,
}

/// The records to append atomically, and the reply to send once they are durable. Without records the reply
/// can be sent immediately.
#[derive(Clone, Debug, PartialEq)]
pub struct Decision<Record, Reply> {
    pub records: Vec<Record>,
    pub reply: Reply,
}

impl<Record, Reply> Decision<Record, Reply> {
    /// A decision without records.
    pub(crate) fn reply_only(reply: Reply) -> Self {
        Self { records: Vec::new(), reply }
    }

    pub fn map<To>(self, reply: impl FnOnce(Reply) -> To) -> Decision<Record, To> {
        Decision { records: self.records, reply: reply(self.reply) }
    }
}

/// The encoded key and value of a log record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyValue {
    pub key: bytes::Bytes,
    pub value: Option<bytes::Bytes>,
}

/// The producer whose transaction a record belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerEpoch {
    pub producer_id: i64,
    pub epoch: i16,
}

/// A write above the high watermark that is about to be applied.
#[derive(Debug)]
pub struct Write<'a, Record> {
    pub change: Change<'a, Record>,
    /// The write is replicated once the high watermark reaches this offset.
    pub end_offset: i64,
    /// The write was found while loading, so an earlier leader may have acknowledged it.
    pub is_inherited: bool,
}

#[derive(Debug)]
pub enum Change<'a, Record> {
    /// A non-transactional record.
    Record(&'a Record),
    Marker {
        producer_id: i64,
    },
}

/// For each name, the end offset of its last unreplicated write.
#[derive(Debug, Default)]
pub(crate) struct Barriers {
    ends: BTreeMap<Box<str>, i64>,
    high_watermark: i64,
}

impl Barriers {
    pub(crate) fn raise(&mut self, name: &str, end_offset: i64) {
        match self.ends.get_mut(name) {
            Some(end) => *end = end_offset,
            None => _ = self.ends.insert(name.into(), end_offset),
        }
    }

    pub(crate) fn advance(&mut self, high_watermark: i64) {
        if high_watermark > self.high_watermark {
            self.high_watermark = high_watermark;
            self.ends.retain(|_, end| *end > high_watermark);
        }
    }

    /// Returns 0 if all writes under this name are replicated.
    pub(crate) fn of(&self, name: &str) -> i64 {
        self.ends.get(name).copied().unwrap_or(0)
    }
}

/// A coordinator's state machine for one partition of an internal topic.
///
/// Much of its state is not logged (parked requests, session deadlines), and deciding changes that state. A
/// decision must therefore be appended and applied before the next command. If that fails, the state machine
/// is dropped and reloaded from its log, as after a failover.
pub trait Machine: Sized {
    type Settings;
    type Command;
    type Record;
    type Reply;
    /// The error for a corrupt record.
    type Damage: std::error::Error;

    /// What the partition holds, as named in log messages.
    const SUBJECT: &'static str;

    /// Whether [`Uptime`] pauses while replies wait for the log, so that a stall expires no session.
    const PAUSES_IN_STALLS: bool = true;

    /// Creates the state for an empty log.
    fn new(settings: Arc<Self::Settings>) -> Self;

    /// Decides a command. The records must be appended atomically and applied before the next command. The
    /// replies, which may include some for earlier commands, can be sent once everything appended so far is
    /// durable.
    fn decide(
        &mut self,
        command: Self::Command,
        image: &Image,
        now: Moment,
    ) -> Decision<Self::Record, Vec<TicketReply<Self::Reply>>>;

    /// Applies a record, right after it was appended or while the log is loaded.
    fn apply(&mut self, record: &Self::Record);

    /// Applies a record of an open transaction. It takes effect only when the transaction commits.
    fn apply_pending(&mut self, record: &Self::Record, producer_id: i64);

    /// Ends a transaction whose marker is in the log.
    fn end_transaction(&mut self, producer_id: i64, is_committed: bool);

    /// Called before a write to a replicated log is applied, in log order.
    fn note_unreplicated(&mut self, _write: &Write<'_, Self::Record>) {}

    /// Reports the high watermark. Called before each command.
    fn note_high_watermark(&mut self, _high_watermark: i64) {}

    /// For a command that writes no records, the high watermark at which its replies can be sent, based on
    /// the unreplicated writes reported so far. `None` means the log end offset.
    fn depends_on(&self, _command: &Self::Command) -> Option<i64> {
        None
    }

    /// Whether to reject a command without deciding it while the ISR is too small. True for client writes,
    /// which would only time out and take effect later.
    fn needs_replicas(_command: &Self::Command) -> bool {
        false
    }

    /// Called once the entire log has been applied.
    fn loaded(&mut self, image: &Image, now: Moment)
    -> Decision<Self::Record, Vec<TicketReply<Self::Reply>>>;

    /// When [`Machine::tick`] is next due. The tick may turn out to have nothing to do.
    fn deadline(&self) -> Option<Uptime>;

    /// The command to decide when [`Machine::deadline`] is reached.
    fn tick() -> Self::Command;

    /// Whether a command may write records.
    fn may_write(command: &Self::Command) -> bool;

    /// The transaction that a command's records belong to, if any.
    fn transaction_of(command: &Self::Command) -> Option<ProducerEpoch>;

    /// Encodes the key and value of a log record.
    ///
    /// # Errors
    /// If a string is too long for Kafka's format.
    fn to_bytes(record: &Self::Record) -> Result<KeyValue, EncodeError>;

    /// Decodes a log record of any version. Returns `None` for an unknown record type, which is skipped as in
    /// Kafka.
    fn from_bytes(key: &[u8], value: Option<&[u8]>) -> Result<Option<Self::Record>, Self::Damage>;
}

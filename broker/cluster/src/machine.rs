//! What the machines of this crate have in common.
//!
//! A machine's history is a log of records. What it does falls in two halves: deciding says what to append and what to answer,
//! applying takes in what the log holds. Recovery is `apply` in a loop, the same code; a machine that loses its log is dropped
//! whole, and nothing has to be undone.

use std::collections::BTreeMap;
use std::sync::Arc;

use protocol::primitives::EncodeError;

use crate::metadata::Image;

/// Milliseconds since 1970. Always an argument: nothing here reads a clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Timestamp(pub i64);

/// Milliseconds that whoever runs a machine counts evenly, from anywhere: nobody is missed because the wall's clock was set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Uptime(pub i64);

/// When something is decided, by both clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    /// What is written down, and compared with what was written.
    pub wall: Timestamp,
    /// What clients are timed by.
    pub uptime: Uptime,
}

/// Names a request until it is answered. Whoever runs the machine gives the numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// An answer and the request that it is for: perhaps one that was asked long before.
#[derive(Clone, Debug, PartialEq)]
pub struct Answer<Reply> {
    pub ticket: Ticket,
    pub reply: Reply,
}

/// What to append, all of it or nothing, and what to answer once that is safe. Without records the answer is safe at once.
#[derive(Clone, Debug, PartialEq)]
pub struct Decision<Record, Reply> {
    pub records: Vec<Record>,
    pub reply: Reply,
}

impl<Record, Reply> Decision<Record, Reply> {
    /// A refusal, or an answer that changes nothing.
    pub fn answer(reply: Reply) -> Self {
        Self { records: Vec::new(), reply }
    }

    pub fn map<To>(self, reply: impl FnOnce(Reply) -> To) -> Decision<Record, To> {
        Decision { records: self.records, reply: reply(self.reply) }
    }
}

/// A key and a value's bytes as a log keeps them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyValue {
    pub key: bytes::Bytes,
    pub value: Option<bytes::Bytes>,
}

/// Whose transaction records belong to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerEpoch {
    pub producer_id: i64,
    pub epoch: i16,
}

/// Something in the log above the high watermark that is about to be applied.
#[derive(Debug)]
pub struct Write<'a, Record> {
    pub change: Change<'a, Record>,
    /// It is replicated once the high watermark is here.
    pub end_offset: i64,
    /// It was found while loading: an earlier leader may have acknowledged it.
    pub is_inherited: bool,
}

#[derive(Debug)]
pub enum Change<'a, Record> {
    /// One that is no part of a transaction.
    Record(&'a Record),
    Marker {
        producer_id: i64,
    },
}

/// By name, the end offset of the last write that is not replicated yet.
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

    /// 0 if everything under that name is replicated.
    pub(crate) fn of(&self, name: &str) -> i64 {
        self.ends.get(name).copied().unwrap_or(0)
    }
}

/// What a coordinator does for the clients whose records are in one partition of an internal topic.
///
/// Much of it is in no log (who waits for an answer, who was heard of when), and that, deciding changes. So what was decided must
/// be appended and applied before the next command; if it cannot be, the machine is dropped and read anew from its log, as after
/// any failover.
pub trait Machine: Sized {
    type Settings;
    type Command;
    type Record;
    type Reply;
    /// Why a record of the log cannot be taken in.
    type Damage: std::error::Error;

    /// What the partition is called towards people.
    const SUBJECT: &'static str;

    /// Whether [`Uptime`] stands still while answers wait for the log, so that no session expires over a stall.
    const PAUSES_IN_STALLS: bool = true;

    /// Of an empty log.
    fn new(settings: Arc<Self::Settings>) -> Self;

    /// The records are to be appended, all or none, and applied at once, before anything else is decided; the answers, some of them
    /// perhaps to earlier commands, are safe to give when everything appended so far is.
    fn decide(
        &mut self,
        command: Self::Command,
        image: &Image,
        now: Moment,
    ) -> Decision<Self::Record, Vec<Answer<Self::Reply>>>;

    /// Takes in a record: right after it was appended, and when the log is read.
    fn apply(&mut self, record: &Self::Record);

    /// Takes in a record of a transaction that is not over. It counts for nothing until then.
    fn apply_pending(&mut self, record: &Self::Record, producer_id: i64);

    /// A transaction is over: its marker is in the log.
    fn end_transaction(&mut self, producer_id: i64, is_committed: bool);

    /// Takes in the key of a record that [`Machine::from_bytes`] does not know.
    fn apply_unknown(&mut self, _key: &[u8], _is_tombstone: bool) {}

    /// What operators must be told about the log that was read.
    fn warning(&self) -> Option<String> {
        None
    }

    /// Called before a write to a replicated log is applied, in log order.
    fn note_unreplicated(&mut self, _write: &Write<'_, Self::Record>) {}

    /// Everything below is replicated. Called before each command.
    fn note_high_watermark(&mut self, _high_watermark: i64) {}

    /// If the command leaves no records, the high watermark at which its answers are safe, judged by the writes that
    /// were noted. `None`: the end of the log.
    fn depends_on(&self, _command: &Self::Command) -> Option<i64> {
        None
    }

    /// Whether a command is refused undecided while too few replicas are in sync: a client's write, which could only
    /// time out and take effect later.
    fn needs_replicas(_command: &Self::Command) -> bool {
        false
    }

    /// The log is read to its end.
    fn loaded(&mut self, image: &Image, now: Moment) -> Decision<Self::Record, Vec<Answer<Self::Reply>>>;

    /// When it wants [`Machine::tick`]. Sometimes there is nothing to do then.
    fn deadline(&self) -> Option<Uptime>;

    /// The time of [`Machine::deadline`] has come.
    fn tick() -> Self::Command;

    /// Whether a command may leave records.
    fn may_write(command: &Self::Command) -> bool;

    /// Whose transaction the records of a command belong to, if to any.
    fn transaction_of(command: &Self::Command) -> Option<ProducerEpoch>;

    /// As the key and value of a log record.
    ///
    /// # Errors
    /// If a text in it is too long for Kafka's format.
    fn to_bytes(record: &Self::Record) -> Result<KeyValue, EncodeError>;

    /// Reads a log record, in any version. `None`: of a kind that this version does not know, to be passed over as Kafka does.
    fn from_bytes(key: &[u8], value: Option<&[u8]>) -> Result<Option<Self::Record>, Self::Damage>;
}

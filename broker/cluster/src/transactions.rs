//! The transaction coordinator's state machine for one partition of `__transaction_state`.
//!
//! One record decides a transaction: from then on it is committed or aborted, whatever happens. Markers then
//! announce the outcome in its partitions, and a second record states that all are written. A request for the
//! next transaction that arrives in between is parked, so the client need not retry.
//!
//! Each record holds the full state of a transactional id. A decision therefore takes effect at once, and
//! applying its record afterwards, as the driver does, changes nothing.

mod add_partitions;
mod command;
mod end_txn;
mod init_producer_id;
mod listing;
mod markers;
mod record;
mod sweep;
mod transaction;
mod waiting;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use protocol::error_code::ErrorCode;
use protocol::primitives::{DecodeError, EncodeError};

use crate::machine::{
    Barriers, Change, Decision, KeyValue, Machine, Moment, ProducerEpoch, Ticket, Uptime, Write,
};
use crate::metadata::Image;
pub use command::{
    AddPartitions, Command, DescribedTransaction, EndTxn, InitProducerId, ListFilter, ListedTransaction,
    Reply, TicketReply,
};
use markers::MarkerQueue;
pub use markers::{DecidedTransaction, Markers};
pub use record::TransactionRecord;
use sweep::Sweep;
use transaction::partition_bytes;
pub use transaction::{ClientVersion, Partitions, Transaction, TransactionState};
use waiting::ParkedCommands;

/// The topic that stores the state of transactional ids.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// The transaction coordinator's settings.
#[derive(Clone, Copy, Debug)]
pub struct TransactionSettings {
    /// transaction.max.timeout.ms
    pub max_timeout_ms: i32,
    /// transaction.abort.timed.out.transaction.cleanup.interval.ms
    pub abort_interval_ms: i32,
    /// transactional.id.expiration.ms
    pub id_expiration_ms: i32,
    /// transaction.remove.expired.transaction.cleanup.interval.ms
    pub expiry_interval_ms: i32,
}

/// A reference-counted transactional id.
type Name = Rc<str>;

/// The transactional ids of one partition.
#[derive(Debug)]
pub struct Transactions {
    settings: Arc<TransactionSettings>,
    /// Changed only by `set` and `remove`, which maintain the next two.
    ids: BTreeMap<Name, Transaction>,
    /// The ids with an open transaction. Frequent work must not visit the idle ones, which stay for days.
    open: BTreeSet<Name>,
    /// The ids with a decided transaction.
    ending: BTreeSet<Name>,
    /// Each producer's epoch before its last bump, so that a retry gets the same response.
    last_epochs: BTreeMap<Name, i16>,
    markers: MarkerQueue,
    waiting: ParkedCommands,
    sweep: Sweep,
    tally: Tally,
    /// By transactional id.
    unreplicated: Barriers,
}

/// Gauges and counters for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub ids: usize,
    /// Transactions in progress.
    pub open: usize,
    /// Decided transactions whose markers are being written.
    pub ending: usize,
    pub tally: Tally,
}

/// Event counts since the state machine was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub committed: u64,
    pub aborted: u64,
    /// The aborted transactions that timed out.
    pub timed_out: u64,
}

/// The records and replies of the decision in progress.
struct PendingDecision {
    now: Moment,
    /// The record version to write: 0 while the cluster must stay readable by older Kafka versions.
    record_version: i16,
    records: Vec<TransactionRecord>,
    /// The size of the ids and partitions in `records`.
    bytes: usize,
    replies: Vec<TicketReply>,
}

/// A decision's records form one batch. Beyond this size, work that can wait is left for the next decision.
const DRAFT_BYTES_MAX: usize = 16 << 20;

impl PendingDecision {
    fn is_full(&self) -> bool {
        self.bytes >= DRAFT_BYTES_MAX
    }

    fn respond(&mut self, ticket: Ticket, reply: Reply) {
        self.replies.push(TicketReply { ticket, reply });
    }
}

/// The feature that allows records with tagged fields.
const TRANSACTION_VERSION: &str = "transaction.version";

impl Machine for Transactions {
    type Settings = TransactionSettings;
    type Command = Command;
    type Record = TransactionRecord;
    type Reply = Reply;
    type Damage = DecodeError;

    const SUBJECT: &'static str = "transactions";
    const PAUSES_IN_STALLS: bool = false;

    fn new(settings: Arc<TransactionSettings>) -> Self {
        Self {
            settings,
            ids: BTreeMap::new(),
            open: BTreeSet::new(),
            ending: BTreeSet::new(),
            last_epochs: BTreeMap::new(),
            markers: MarkerQueue::default(),
            waiting: ParkedCommands::default(),
            sweep: Sweep::default(),
            tally: Tally::default(),
            unreplicated: Barriers::default(),
        }
    }

    fn decide(
        &mut self,
        command: Command,
        image: &Image,
        now: Moment,
    ) -> Decision<TransactionRecord, Vec<TicketReply>> {
        let mut draft = draft(image, now);
        self.execute(command, &mut draft);
        self.markers.dispatch(&mut draft);
        Decision { records: draft.records, reply: draft.replies }
    }

    fn apply(&mut self, record: &TransactionRecord) {
        let Some(value) = &record.value else { return self.remove(&record.id) };
        let mut next = Transaction::from(value);
        // Earlier Millstream versions recorded the client version of AddPartitions, so a decision could claim
        // an epoch bump that never happened. Partitions reject such markers.
        let is_same_epoch =
            |it: &Transaction| it.state == TransactionState::Ongoing && it.epoch == next.epoch;
        if next.is_decided() && self.ids.get(&*record.id).is_some_and(is_same_epoch) {
            next.client_version = ClientVersion::KeepsEpoch;
        }
        self.set(Name::from(&*record.id), next);
    }

    /// This log has no transactional records.
    fn apply_pending(&mut self, record: &TransactionRecord, _producer_id: i64) {
        self.apply(record);
    }

    fn end_transaction(&mut self, _producer_id: i64, _is_committed: bool) {}

    fn note_unreplicated(&mut self, write: &Write<'_, TransactionRecord>) {
        if let Change::Record(record) = write.change {
            self.unreplicated.raise(&record.id, write.end_offset);
        }
    }

    fn note_high_watermark(&mut self, high_watermark: i64) {
        self.unreplicated.advance(high_watermark);
    }

    fn depends_on(&self, command: &Command) -> Option<i64> {
        match command {
            Command::VerifyPartitions(_, AddPartitions { id, .. }) | Command::Describe(_, id) => {
                Some(self.unreplicated.of(id))
            }
            // One id that is waiting for replication must not block the listing of all others.
            Command::List(..) => Some(0),
            command => command.id().map(|id| self.unreplicated.of(id)),
        }
    }

    fn needs_replicas(command: &Command) -> bool {
        matches!(command, Command::InitProducerId(..) | Command::AddPartitions(..) | Command::EndTxn(..))
    }

    fn loaded(&mut self, image: &Image, now: Moment) -> Decision<TransactionRecord, Vec<TicketReply>> {
        for id in &self.ending {
            self.markers.enqueue_if_decided(id, &self.ids[id]);
        }
        self.sweep.schedule(&self.settings, now.uptime);
        let draft = draft(image, now);
        Decision { records: draft.records, reply: draft.replies }
    }

    fn deadline(&self) -> Option<Uptime> {
        let sweep = (!self.ids.is_empty()).then(|| self.sweep.deadline());
        self.waiting.deadline().into_iter().chain(sweep).min()
    }

    fn tick() -> Command {
        Command::Tick
    }

    fn may_write(command: &Command) -> bool {
        !matches!(
            command,
            Command::VerifyPartitions(..)
                | Command::NextMarkers(_)
                | Command::Describe(..)
                | Command::List(..)
        )
    }

    fn transaction_of(_command: &Command) -> Option<ProducerEpoch> {
        None
    }

    fn to_bytes(record: &TransactionRecord) -> Result<KeyValue, EncodeError> {
        record.to_bytes()
    }

    fn from_bytes(key: &[u8], value: Option<&[u8]>) -> Result<Option<TransactionRecord>, DecodeError> {
        TransactionRecord::from_bytes(key, value)
    }
}

fn draft(image: &Image, now: Moment) -> PendingDecision {
    let record_version = i16::from(image.feature(TRANSACTION_VERSION) > 0);
    PendingDecision { now, record_version, records: Vec::new(), bytes: 0, replies: Vec::new() }
}

impl Transactions {
    fn execute(&mut self, command: Command, draft: &mut PendingDecision) {
        let (ticket, reply) = match &command {
            Command::InitProducerId(ticket, request) => (*ticket, self.init_producer_id(request, draft)),
            Command::AddPartitions(ticket, request) => (*ticket, self.add_partitions(request, draft)),
            Command::VerifyPartitions(ticket, request) => (*ticket, Some(self.verify_partitions(request))),
            Command::EndTxn(ticket, request) => (*ticket, self.end_txn(request, draft)),
            Command::Describe(ticket, id) => (*ticket, Some(Reply::Describe(self.described(id)))),
            Command::List(ticket, filter) => {
                (*ticket, Some(Reply::List(self.listed(filter, draft.now.wall))))
            }
            Command::NextMarkers(ticket) => return self.markers.wait(*ticket),
            Command::MarkersWritten(ticket, ended) => {
                self.complete(ended, draft);
                (*ticket, Some(Reply::MarkersWritten))
            }
            Command::Tick => return self.tick_now(draft),
        };
        match reply {
            Some(reply) => draft.respond(ticket, reply),
            // A parked request occupies an inter-broker connection that healthy transactions need, too.
            None if self.is_stalled(&command, draft) => {
                command.reject(ErrorCode::CONCURRENT_TRANSACTIONS, draft)
            }
            // The previous transaction's markers are still being written.
            None => self.waiting.add(command, draft.now.uptime),
        }
    }

    /// Whether the markers that a command would wait for have already been pending for longer than the wait
    /// timeout.
    fn is_stalled(&self, command: &Command, draft: &PendingDecision) -> bool {
        let transaction = command.id().and_then(|id| self.ids.get(id));
        transaction
            .is_some_and(|it| draft.now.wall.0.saturating_sub(it.updated_ms) >= waiting::WAIT_TIMEOUT_MS)
    }

    fn tick_now(&mut self, draft: &mut PendingDecision) {
        for command in self.waiting.take_expired(draft.now.uptime) {
            command.reject(ErrorCode::CONCURRENT_TRANSACTIONS, draft);
        }
        self.sweep(draft);
    }

    /// Sets an id's new state and appends its record.
    fn write(&mut self, id: &Name, transaction: Transaction, draft: &mut PendingDecision) {
        // Invariant: a decision makes only valid transitions, whatever state was loaded from the log.
        if let Some(before) = self.ids.get(id) {
            assert!(
                before.may_become(&transaction),
                "transactional id {id}: {before:?} became {transaction:?}"
            );
        }
        let transaction = Transaction { updated_ms: draft.now.wall.0, ..transaction };
        draft.bytes += id.len() + partition_bytes(&transaction.partitions);
        draft.records.push(TransactionRecord {
            id: id.to_string(),
            version: draft.record_version,
            value: Some(transaction.to_value()),
        });
        self.markers.enqueue_if_decided(id, &transaction);
        self.set(id.clone(), transaction);
    }

    fn set(&mut self, id: Name, transaction: Transaction) {
        let is_open = transaction.state == TransactionState::Ongoing;
        for (index, is_member) in [(&mut self.open, is_open), (&mut self.ending, transaction.is_decided())] {
            _ = if is_member { index.insert(id.clone()) } else { index.remove(&id) };
        }
        self.ids.insert(id, transaction);
    }

    fn remove(&mut self, id: &str) {
        self.ids.remove(id);
        self.open.remove(id);
        self.ending.remove(id);
        self.last_epochs.remove(id);
    }

    pub fn counts(&self) -> Counts {
        Counts { ids: self.ids.len(), open: self.open.len(), ending: self.ending.len(), tally: self.tally }
    }
}

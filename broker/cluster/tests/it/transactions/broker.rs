//! An in-memory broker: the transaction coordinator with its log, and partitions with theirs. Unflushed data
//! is lost when it is killed, and responses are sent only after a flush.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::machine::{Machine, Moment, ProducerEpoch, Ticket, Timestamp, Uptime};
use cluster::metadata::Image;
use cluster::transactions::{
    AddPartitions, ClientVersion, Command, DecidedTransaction, EndTxn, InitProducerId, Markers, Reply,
    TransactionRecord, TransactionSettings, Transactions,
};
use protocol::error_code::ErrorCode;

use super::partition::{Batch, Partition};

/// A client's request.
#[derive(Clone, Debug)]
pub(crate) enum Request {
    Init(InitProducerId),
    Add(AddPartitions),
    Append(Batch),
    End(EndTxn),
}

/// The producer id and epoch to continue with, or an error.
pub(crate) type Outcome = Result<ProducerEpoch, ErrorCode>;

/// The purpose of a command that awaits its reply from the coordinator.
enum Purpose {
    Client(u64, Request),
    /// A batch that awaits verification, with the number of the producer's markers in its partition when that
    /// was requested.
    Admission(u64, Batch, usize),
    MarkerWriter,
    MarkersWritten,
}

pub(crate) struct Broker {
    machine: Transactions,
    image: Image,
    pub(crate) now_ms: i64,
    log: Vec<TransactionRecord>,
    flushed: usize,
    /// The coordinator's replies, each with the log position that must be flushed before it is sent.
    replies: Vec<(usize, Ticket, Reply)>,
    pending: BTreeMap<Ticket, Purpose>,
    numbers: u64,
    producer_ids: i64,
    pub(crate) partitions: Vec<Partition>,
    markers: Vec<Markers>,
    /// Written markers, with the position to which each partition must be flushed before they count.
    written: Vec<(DecidedTransaction, Vec<(usize, usize)>)>,
    /// Responses by request number.
    pub(crate) responses: BTreeMap<u64, Outcome>,
}

const SETTINGS: TransactionSettings = TransactionSettings {
    max_timeout_ms: 900_000,
    abort_interval_ms: 10_000,
    id_expiration_ms: 604_800_000,
    expiry_interval_ms: 3_600_000,
};

impl Broker {
    pub(crate) fn new(partitions: usize) -> Self {
        let mut broker = Self {
            machine: Transactions::new(Arc::new(SETTINGS)),
            image: Image::new("c"),
            now_ms: 0,
            log: Vec::new(),
            flushed: 0,
            replies: Vec::new(),
            pending: BTreeMap::new(),
            numbers: 0,
            producer_ids: 0,
            partitions: (0..partitions).map(|_| Partition::default()).collect(),
            markers: Vec::new(),
            written: Vec::new(),
            responses: BTreeMap::new(),
        };
        broker.start();
        broker
    }

    /// Sends a request and returns the number under which its response will appear.
    pub(crate) fn send(&mut self, request: &Request) -> u64 {
        self.numbers += 1;
        let number = self.numbers;
        match request {
            Request::Append(batch) => self.append(number, batch.clone()),
            other => self.send_to_coordinator(number, other.clone()),
        }
        number
    }

    fn send_to_coordinator(&mut self, number: u64, request: Request) {
        let ticket = self.ticket(Purpose::Client(number, request.clone()));
        self.decide(match request {
            Request::Init(it) => Command::InitProducerId(ticket, it),
            Request::Add(it) => Command::AddPartitions(ticket, it),
            Request::End(it) => Command::EndTxn(ticket, it),
            Request::Append(_) => unreachable!("appends go to a partition"),
        });
    }

    /// The first batch of a transaction waits until the coordinator has confirmed the partition.
    fn append(&mut self, number: u64, batch: Batch) {
        let partition = &mut self.partitions[batch.partition];
        if partition.has_transaction_of(batch.producer) {
            return self.put(number, &batch);
        }
        let markers = partition.markers_of(batch.producer.producer_id);
        let request = AddPartitions {
            id: batch.id.clone(),
            producer: batch.producer,
            partitions: vec![("t".to_owned(), batch.partition as i32)],
            client_version: batch.client_version,
        };
        let is_added = batch.client_version == ClientVersion::RaisesEpoch;
        let ticket = self.ticket(Purpose::Admission(number, batch, markers));
        self.decide(match is_added {
            true => Command::AddPartitions(ticket, request),
            false => Command::VerifyPartitions(ticket, request),
        });
    }

    fn put(&mut self, number: u64, batch: &Batch) {
        if let Err(error) = self.partitions[batch.partition].append(number, batch) {
            self.responses.insert(number, Err(error));
        }
    }

    fn ticket(&mut self, pending: Purpose) -> Ticket {
        self.numbers += 1;
        self.pending.insert(Ticket(self.numbers), pending);
        Ticket(self.numbers)
    }

    fn decide(&mut self, command: Command) {
        let now = Moment { wall: Timestamp(self.now_ms), uptime: Uptime(self.now_ms) };
        let decision = self.machine.decide(command, &self.image, now);
        for record in decision.records {
            self.machine.apply(&record);
            self.log.push(record);
        }
        let end = self.log.len();
        self.replies.extend(decision.reply.into_iter().map(|it| (end, it.ticket, it.reply)));
    }

    pub(crate) fn flush_log(&mut self) {
        self.flushed = self.log.len();
        for (_, ticket, reply) in std::mem::take(&mut self.replies) {
            let pending = self.pending.remove(&ticket).expect("each command gets exactly one reply");
            self.handle_reply(pending, reply);
        }
    }

    fn handle_reply(&mut self, pending: Purpose, reply: Reply) {
        match (pending, reply) {
            (Purpose::Client(number, request), Reply::NeedsProducerId) => {
                self.retry_with_producer_id(number, request)
            }
            (Purpose::Client(number, _), Reply::InitProducerId(outcome) | Reply::EndTxn(outcome)) => {
                self.responses.insert(number, outcome);
            }
            (Purpose::Client(number, Request::Add(it)), Reply::AddPartitions(error)) => {
                self.responses
                    .insert(number, if error == ErrorCode::NONE { Ok(it.producer) } else { Err(error) });
            }
            (Purpose::Admission(number, batch, markers), Reply::AddPartitions(error)) => {
                self.admitted(number, batch, markers, error);
            }
            (Purpose::Admission(number, batch, markers), Reply::VerifyPartitions(errors)) => {
                self.admitted(number, batch, markers, errors[0]);
            }
            (Purpose::MarkerWriter, Reply::NextMarkers(markers)) => {
                self.markers.extend(markers);
                self.wait_for_markers();
            }
            (Purpose::MarkersWritten, Reply::MarkersWritten) => {}
            (_, other) => panic!("{other:?} does not match its command"),
        }
    }

    fn retry_with_producer_id(&mut self, number: u64, mut request: Request) {
        self.producer_ids += 1;
        match &mut request {
            Request::Init(it) => it.fresh_producer_id = Some(self.producer_ids),
            Request::End(it) => it.fresh_producer_id = Some(self.producer_ids),
            other => panic!("{other:?} needs no producer id"),
        }
        self.send_to_coordinator(number, request);
    }

    fn admitted(&mut self, number: u64, batch: Batch, markers: usize, error: ErrorCode) {
        let has_ended = self.partitions[batch.partition].markers_of(batch.producer.producer_id) != markers;
        match error {
            // The confirmation was for the previous transaction.
            ErrorCode::NONE if has_ended => self.append(number, batch),
            ErrorCode::NONE => self.put(number, &batch),
            error => _ = self.responses.insert(number, Err(error)),
        }
    }

    pub(crate) fn flush_partition(&mut self, at: usize) {
        for (number, producer) in self.partitions[at].flush() {
            self.responses.insert(number, Ok(producer));
        }
    }

    /// Writes the markers of one transaction.
    pub(crate) fn write_markers(&mut self) {
        let Some(markers) = self.markers.pop() else { return };
        let mut ends = Vec::new();
        for at in markers.partitions.values().flatten().map(|at| *at as usize) {
            self.partitions[at].end_transaction(&markers);
            ends.push((at, self.partitions[at].end()));
        }
        self.written.push((markers.ended, ends));
    }

    /// Reports the transactions whose markers are flushed in all their partitions.
    pub(crate) fn complete(&mut self) {
        let partitions = &self.partitions;
        let is_flushed = |(_, ends): &mut (DecidedTransaction, Vec<(usize, usize)>)| {
            ends.iter().all(|(at, end)| *end <= partitions[*at].flushed)
        };
        let ended: Vec<DecidedTransaction> =
            self.written.extract_if(.., is_flushed).map(|(ended, _)| ended).collect();
        let ticket = self.ticket(Purpose::MarkersWritten);
        self.decide(Command::MarkersWritten(ticket, ended));
    }

    pub(crate) fn advance(&mut self, ms: i64) {
        self.now_ms += ms;
        while self.machine.deadline().is_some_and(|at| at.0 <= self.now_ms) {
            self.decide(Command::Tick);
        }
    }

    /// Makes the last record claim an epoch bump, whether or not there was one.
    pub(crate) fn claim_raised_epoch(&mut self) {
        let last = self.log.last_mut().and_then(|record| record.value.as_mut()).unwrap();
        last.client_transaction_version = ClientVersion::RaisesEpoch as i16;
    }

    pub(crate) fn kill(&mut self) {
        self.log.truncate(self.flushed);
        self.partitions.iter_mut().for_each(Partition::truncate_unflushed);
        self.replies.clear();
        self.pending.clear();
        self.responses.clear();
        self.markers.clear();
        self.written.clear();
        self.start();
    }

    fn start(&mut self) {
        self.machine = Transactions::new(Arc::new(SETTINGS));
        self.log.iter().for_each(|record| self.machine.apply(record));
        let now = Moment { wall: Timestamp(self.now_ms), uptime: Uptime(self.now_ms) };
        let loaded = self.machine.loaded(&self.image, now);
        assert!(
            loaded.records.is_empty() && loaded.reply.is_empty(),
            "loading produces no records or replies"
        );
        self.wait_for_markers();
    }

    fn wait_for_markers(&mut self) {
        let ticket = self.ticket(Purpose::MarkerWriter);
        self.decide(Command::NextMarkers(ticket));
    }
}

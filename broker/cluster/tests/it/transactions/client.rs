//! A transactional producer that sends one request at a time and retries it until it gets a response.

use std::collections::{BTreeMap, BTreeSet};

use cluster::machine::ProducerEpoch;
use cluster::transactions::ClientVersion::{KeepsEpoch, RaisesEpoch};
use cluster::transactions::{AddPartitions, ClientVersion, EndTxn, InitProducerId};
use protocol::error_code::ErrorCode;

use super::broker::{Outcome, Request};
use super::partition::Batch;
use crate::support::random::Random;

/// A transaction's outcome, as far as its client knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    Committed,
    Aborted,
    /// The response to the commit never arrived.
    Either,
}

/// The protocol of each request of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Versions {
    /// `None` if Produce adds the partitions implicitly.
    pub(crate) add: Option<ClientVersion>,
    pub(crate) produce: ClientVersion,
    pub(crate) end: ClientVersion,
}

impl Versions {
    pub(crate) const OLD: Self = Self { add: Some(KeepsEpoch), produce: KeepsEpoch, end: KeepsEpoch };
    pub(crate) const NEW: Self = Self { add: None, produce: RaisesEpoch, end: RaisesEpoch };

    /// Every combination that adds its partitions in some way.
    pub(crate) fn all() -> Vec<Self> {
        let mut all = Vec::new();
        for add in [None, Some(KeepsEpoch), Some(RaisesEpoch)] {
            for produce in [KeepsEpoch, RaisesEpoch] {
                all.extend([KeepsEpoch, RaisesEpoch].map(|end| Self { add, produce, end }));
            }
        }
        all.retain(|it| it.add.is_some() || it.produce == RaisesEpoch);
        all
    }
}

pub(crate) struct Client {
    at: usize,
    /// Each transaction picks one of these.
    choices: Vec<Versions>,
    versions: Versions,
    producer: Option<ProducerEpoch>,
    transaction: u32,
    is_commit: bool,
    /// To which partition each record goes.
    records: Vec<usize>,
    sent: usize,
    sequences: BTreeMap<usize, i32>,
    added: BTreeSet<usize>,
    /// The request in flight, with its number.
    pub(crate) in_flight: Option<(u64, Request)>,
    /// By transaction: its fate, and how many records it has.
    pub(crate) ledger: BTreeMap<u32, (Fate, usize)>,
}

impl Client {
    pub(crate) fn new(at: usize, choices: Vec<Versions>) -> Self {
        Self {
            at,
            versions: choices[0],
            choices,
            producer: None,
            transaction: 0,
            is_commit: false,
            records: Vec::new(),
            sent: 0,
            sequences: BTreeMap::new(),
            added: BTreeSet::new(),
            in_flight: None,
            ledger: BTreeMap::new(),
        }
    }

    /// Whether the client's requests may safely arrive late or twice, which is not so if transactions share
    /// an epoch.
    pub(crate) fn may_repeat(&self) -> bool {
        self.choices == [Versions::NEW]
    }

    fn id(&self) -> String {
        format!("id-{}", self.at)
    }

    pub(crate) fn next_request(&self) -> Request {
        let id = self.id();
        let Some(producer) = self.producer else {
            let timeout_ms = 60_000;
            return Request::Init(InitProducerId { id, timeout_ms, expected: None, fresh_producer_id: None });
        };
        let Some(&partition) = self.records.get(self.sent) else {
            let (is_commit, client_version) = (self.is_commit, self.versions.end);
            return Request::End(EndTxn { id, producer, is_commit, client_version, fresh_producer_id: None });
        };
        if let Some(client_version) = self.versions.add.filter(|_| !self.added.contains(&partition)) {
            let partitions = vec![("t".to_owned(), partition as i32)];
            return Request::Add(AddPartitions { id, producer, partitions, client_version });
        }
        let sequence = self.sequences.get(&partition).copied().unwrap_or(0);
        let tag = (self.at, self.transaction, self.sent);
        Request::Append(Batch {
            id,
            producer,
            client_version: self.versions.produce,
            partition,
            sequence,
            tag,
        })
    }

    pub(crate) fn receive(&mut self, request: &Request, outcome: Outcome, random: &mut Random) {
        match (request, outcome) {
            (_, Err(ErrorCode::CONCURRENT_TRANSACTIONS)) => {}
            (Request::Init(_), Ok(producer)) => {
                self.become_producer(producer);
                self.start_transaction(random);
            }
            (Request::Add(it), Ok(_)) => self.added.extend(it.partitions.iter().map(|(_, at)| *at as usize)),
            (Request::Append(batch), Ok(_)) => {
                *self.sequences.entry(batch.partition).or_default() += 1;
                self.sent += 1;
            }
            (Request::End(it), Ok(producer)) => {
                self.record_fate(if it.is_commit { Fate::Committed } else { Fate::Aborted });
                self.become_producer(producer);
                self.start_transaction(random);
            }
            // The transaction was aborted because it timed out.
            (Request::End(it), Err(ErrorCode::INVALID_TXN_STATE)) if it.is_commit => {
                self.record_fate(Fate::Aborted);
                self.producer = None;
            }
            (_, Err(_)) => self.abandon(),
        }
    }

    /// The producer died or was fenced. A new one takes its place.
    pub(crate) fn abandon(&mut self) {
        let was_committing = self.producer.is_some() && self.sent == self.records.len() && self.is_commit;
        if self.producer.is_some() {
            self.record_fate(if was_committing { Fate::Either } else { Fate::Aborted });
        }
        self.producer = None;
        self.in_flight = None;
    }

    fn become_producer(&mut self, producer: ProducerEpoch) {
        if self.producer != Some(producer) {
            self.sequences.clear();
        }
        self.producer = Some(producer);
    }

    fn start_transaction(&mut self, random: &mut Random) {
        self.transaction += 1;
        // Kafka: within one epoch, only AddPartitionsToTxn waits for the previous transaction's markers.
        self.versions = self.choices[random.below(self.choices.len() as u64) as usize];
        if !self.sequences.is_empty() {
            self.versions.add.get_or_insert(RaisesEpoch);
        }
        self.is_commit = !random.one_in(3);
        self.records = (0..1 + random.below(6)).map(|_| random.below(3) as usize).collect();
        self.sent = 0;
        self.added.clear();
    }

    fn record_fate(&mut self, fate: Fate) {
        self.ledger.insert(self.transaction, (fate, self.records.len()));
    }
}

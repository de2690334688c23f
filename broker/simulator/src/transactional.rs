//! A transactional producer that writes to several partitions and commits a group's offset. It commits,
//! aborts, times out, or dies and is replaced.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use protocol::error_code::ErrorCode;
use protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use protocol::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    EndTxnRequest, EndTxnResponse, InitProducerIdRequest, InitProducerIdResponse, Message, ProduceRequest,
    ProduceResponse, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use reactor::host;
use storage::disk::memory::Random;

use crate::client::{Client, CoordinatorType, maybe_pause};
use crate::history::Value;
use crate::ledger::{LEDGER, Ledger, Outcome};
use crate::producer::produce_request;

pub(crate) struct TransactionalProducer {
    pub(crate) number: u32,
    pub(crate) brokers: Rc<[SocketAddr]>,
    pub(crate) partitions: i32,
    pub(crate) versions: Versions,
    pub(crate) random: Random,
    pub(crate) ledger: Rc<Ledger>,
    pub(crate) is_stopping: Rc<Cell<bool>>,
    pub(crate) session: Session,
}

/// The request versions of one producer. Clients mix those of the two transaction protocols (KIP-890).
#[derive(Clone, Copy, Debug)]
pub(crate) struct Versions {
    /// With `None`, Produce adds the partition implicitly.
    add_partitions: Option<i16>,
    produce: i16,
    /// From version 5 on, TxnOffsetCommit adds the group's partition implicitly.
    offset_commit: i16,
    /// From version 5 on, EndTxn bumps the producer epoch.
    end_txn: i16,
}

impl Versions {
    pub(crate) fn any(random: &mut Random) -> Self {
        let mut one_of = |versions: &[i16]| versions[random.below(versions.len() as u64) as usize];
        match one_of(&[1, 2, 0]) {
            1 => Self { add_partitions: Some(3), produce: 9, offset_commit: 3, end_txn: 3 },
            2 => Self { add_partitions: None, produce: 12, offset_commit: 5, end_txn: 5 },
            _ => {
                let (produce, add_partitions, end_txn) = (one_of(&[9, 12]), one_of(&[3, 5]), one_of(&[4, 5]));
                // Kafka: without a new epoch, only AddPartitionsToTxn waits for the last transaction's
                // markers.
                let add_partitions = (produce < 12 || end_txn < 5).then_some(add_partitions);
                Self { add_partitions, produce, offset_commit: one_of(&[3, 5]), end_txn }
            }
        }
    }

    fn raises_epoch(self) -> bool {
        self.end_txn >= 5
    }
}

/// The producer's state since its last InitProducerId.
#[derive(Default)]
pub(crate) struct Session {
    id: i64,
    epoch: i16,
    sequences: BTreeMap<i32, i32>,
    leader_epochs: BTreeMap<i32, i32>,
    connections: BTreeMap<Destination, Client>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Destination {
    Coordinator(CoordinatorType),
    Leader(i32),
}

const COORDINATOR: Destination = Destination::Coordinator(CoordinatorType::Transaction);
const TIMEOUT: Duration = Duration::from_secs(4);
const ATTEMPTS: usize = 6;
/// The errors that a producer gets after its transaction timed out or an earlier InitProducerId arrived late.
/// Kafka: also from a coordinator that does not yet know that it was replaced.
const FENCING_ERRORS: [ErrorCode; 5] = [
    ErrorCode::INVALID_PRODUCER_ID_MAPPING,
    ErrorCode::PRODUCER_FENCED,
    ErrorCode::INVALID_PRODUCER_EPOCH,
    ErrorCode::INVALID_TXN_STATE,
    ErrorCode::TRANSACTION_ABORTABLE,
];

/// The producer's transactional id, which is also its group id.
pub(crate) fn name_of(producer: u32) -> String {
    format!("transactional-{producer}")
}

impl TransactionalProducer {
    /// The last request is always InitProducerId, which aborts any transaction that was left open.
    pub(crate) async fn run(mut self) {
        let mut value = Value { producer: self.number, number: 0 };
        loop {
            while self.init_producer_id().await.is_none() {}
            if self.is_stopping.get() {
                return;
            }
            while !self.is_stopping.get() {
                value.number += 1;
                if self.transact(value).await.is_none() {
                    break;
                }
                maybe_pause(&mut self.random, 2).await;
            }
        }
    }

    async fn init_producer_id(&mut self) -> Option<()> {
        let request = InitProducerIdRequest {
            transactional_id: Some(name_of(self.number)),
            transaction_timeout_ms: TIMEOUT.as_millis() as i32,
            ..InitProducerIdRequest::default()
        };
        let error = |it: &InitProducerIdResponse| it.error_code;
        let response = self.call(COORDINATOR, self.versions.end_txn.max(4), &request, error).await?;
        self.set_identity(response.producer_id, response.producer_epoch);
        Some(())
    }

    fn set_identity(&mut self, id: i64, epoch: i16) {
        let session = &mut self.session;
        assert!(
            id != session.id || epoch >= session.epoch,
            "the producer epoch fell to {epoch} from {}",
            session.epoch
        );
        (session.id, session.epoch) = (id, epoch);
        session.sequences.clear();
    }

    /// Runs one transaction. Returns `None` if the producer abandons it at any point.
    async fn transact(&mut self, value: Value) -> Option<()> {
        for _ in 0..1 + self.random.below(3) {
            let partition = self.random.below(self.partitions as u64) as i32;
            self.write(partition, value).await?;
        }
        self.commit_offset(value.number.into()).await?;
        match self.random.below(20) {
            0 => return None,
            1 => host().sleep(TIMEOUT + Duration::from_millis(self.random.below(1000))).await,
            _ => {}
        }
        let committed = !self.random.one_in(4);
        if committed {
            self.ledger.observe_outcome(value, Outcome::Unknown);
        }
        let (producer_id, producer_epoch) = (self.session.id, self.session.epoch);
        let transactional_id = name_of(self.number);
        let request = EndTxnRequest { transactional_id, producer_id, producer_epoch, committed };
        let response = self
            .call(COORDINATOR, self.versions.end_txn, &request, |it: &EndTxnResponse| it.error_code)
            .await?;
        if committed {
            self.ledger.observe_outcome(value, Outcome::Committed);
        }
        if self.versions.raises_epoch() {
            self.set_identity(response.producer_id, response.producer_epoch);
        }
        Some(())
    }

    async fn write(&mut self, partition: i32, value: Value) -> Option<()> {
        if let Some(version) = self.versions.add_partitions {
            self.add_partition(partition, version).await?;
        }
        let sequence = self.session.sequences.entry(partition).or_default();
        let mut batch = BatchBuilder::new(BatchHeader {
            transactional: true,
            producer_id: self.session.id,
            producer_epoch: self.session.epoch,
            base_sequence: *sequence,
            ..BatchHeader::default()
        });
        *sequence += 1;
        batch.append(host().wall_ms(), None, Some(&value.to_bytes()), &[]).expect("a small batch");
        let request = produce_request((LEDGER, partition), batch.build().expect("a small batch").into());
        let request = ProduceRequest { transactional_id: Some(name_of(self.number)), ..request };
        let error = |it: &ProduceResponse| it.responses[0].partition_responses[0].error_code;
        let response =
            self.call(Destination::Leader(partition), self.versions.produce, &request, error).await?;
        self.ledger.observe_record(
            value,
            partition,
            response.responses[0].partition_responses[0].base_offset,
        );
        Some(())
    }

    async fn add_partition(&mut self, partition: i32, version: i16) -> Option<()> {
        let transaction = AddPartitionsToTxnTransaction {
            transactional_id: name_of(self.number),
            producer_id: self.session.id,
            producer_epoch: self.session.epoch,
            verify_only: false,
            topics: vec![AddPartitionsToTxnTopic { name: LEDGER.to_owned(), partitions: vec![partition] }],
        };
        let request = match version {
            ..4 => AddPartitionsToTxnRequest {
                v3_and_below_transactional_id: transaction.transactional_id,
                v3_and_below_producer_id: transaction.producer_id,
                v3_and_below_producer_epoch: transaction.producer_epoch,
                v3_and_below_topics: transaction.topics,
                ..AddPartitionsToTxnRequest::default()
            },
            4.. => AddPartitionsToTxnRequest { transactions: vec![transaction], ..Default::default() },
        };
        let error = |it: &AddPartitionsToTxnResponse| {
            let batched = it.results_by_transaction.iter().flat_map(|it| &it.topic_results);
            let topic = batched.chain(&it.results_by_topic_v3_and_below).next();
            topic.map_or(it.error_code, |topic| topic.results_by_partition[0].partition_error_code)
        };
        self.call(COORDINATOR, version, &request, error).await.map(drop)
    }

    async fn commit_offset(&mut self, committed_offset: i64) -> Option<()> {
        let (name, producer_id, producer_epoch) = (name_of(self.number), self.session.id, self.session.epoch);
        if self.versions.offset_commit < 5 || !self.versions.raises_epoch() {
            let (transactional_id, group_id) = (name.clone(), name.clone());
            let request = AddOffsetsToTxnRequest { transactional_id, producer_id, producer_epoch, group_id };
            self.call(COORDINATOR, 3, &request, |it: &AddOffsetsToTxnResponse| it.error_code).await?;
        }
        let partitions = vec![TxnOffsetCommitRequestPartition { committed_offset, ..Default::default() }];
        let topic = TxnOffsetCommitRequestTopic { name: LEDGER.to_owned(), partitions, ..Default::default() };
        let request = TxnOffsetCommitRequest {
            transactional_id: name.clone(),
            group_id: name,
            producer_id,
            producer_epoch,
            topics: vec![topic],
            ..TxnOffsetCommitRequest::default()
        };
        let error = |it: &TxnOffsetCommitResponse| it.topics[0].partitions[0].error_code;
        self.call(
            Destination::Coordinator(CoordinatorType::Group),
            self.versions.offset_commit,
            &request,
            error,
        )
        .await
        .map(drop)
    }

    /// Sends a request, with up to [`ATTEMPTS`] attempts.
    async fn call<Q: Message, A: Message>(
        &mut self,
        destination: Destination,
        version: i16,
        request: &Q,
        error_of: fn(&A) -> i16,
    ) -> Option<A> {
        for _ in 0..ATTEMPTS {
            let response = self.call_once(destination, version, request).await;
            let error = response.as_ref().ok().map(|response| ErrorCode(error_of(response)));
            tracing::debug!(producer = self.number, self.session.epoch, ?destination, ?error, "{}", Q::NAME);
            match error {
                Some(ErrorCode::NONE) => return response.ok(),
                Some(error) if FENCING_ERRORS.contains(&error) => return None,
                Some(error) => {
                    assert!(error.is_retriable(), "{} failed with a non-retriable error: {error}", Q::NAME)
                }
                None => {}
            }
            self.session.connections.remove(&destination);
            host().sleep(Duration::from_millis(self.random.below(1000))).await;
            // Kafka: without an epoch bump, no broker can distinguish a late request from one of the next
            // transaction. Only a Produce that adds no partition is rejected then.
            let is_verified = matches!(destination, Destination::Leader(_)) && self.versions.produce < 12;
            if error.is_none() && !self.versions.raises_epoch() && !is_verified {
                return None;
            }
        }
        None
    }

    async fn call_once<Q: Message, A: Message>(
        &mut self,
        destination: Destination,
        version: i16,
        request: &Q,
    ) -> io::Result<A> {
        let name = name_of(self.number);
        let client = match (self.session.connections.remove(&destination), destination) {
            (Some(client), _) => client,
            (None, Destination::Coordinator(of)) => {
                Client::connect_to_coordinator(&self.brokers, of, &name).await?
            }
            (None, Destination::Leader(of)) => {
                let epoch = self.session.leader_epochs.entry(of).or_default();
                Client::connect_to_leader(&self.brokers, (LEDGER, of), epoch, &name).await?
            }
        };
        self.session.connections.entry(destination).or_insert(client).call(version, request).await
    }
}

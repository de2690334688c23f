//! A producer that writes to several partitions and moves a group's offset in transactions: it commits, aborts, takes too long, or
//! dies and is replaced.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use protocol::error_code::ErrorCode;
use protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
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

use crate::client::{Client, Coordinated, rest};
use crate::history::Value;
use crate::ledger::{Fate, LEDGER, Ledger};
use crate::producer::produce_request;

pub(crate) struct TransactionalProducer {
    pub(crate) number: u32,
    pub(crate) brokers: Rc<[SocketAddr]>,
    pub(crate) partitions: i32,
    /// Each transaction has an epoch of its own (KIP-890).
    pub(crate) raises_epoch: bool,
    pub(crate) random: Random,
    pub(crate) ledger: Rc<Ledger>,
    pub(crate) is_over: Rc<Cell<bool>>,
    pub(crate) life: Life,
}

/// From an introduction to whatever makes it give up.
#[derive(Default)]
pub(crate) struct Life {
    id: i64,
    epoch: i16,
    sequences: BTreeMap<i32, i32>,
    connections: BTreeMap<Whom, Client>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Whom {
    Coordinator(Coordinated),
    Leader(i32),
}

const COORDINATOR: Whom = Whom::Coordinator(Coordinated::Transaction);
const TIMEOUT: Duration = Duration::from_secs(4);
const ATTEMPTS: usize = 6;
/// What one hears whose transaction has timed out, or whose earlier introduction came late. Kafka: also from a coordinator that has not heard
/// of its successor.
const SHUT_OUT: [ErrorCode; 5] = [
    ErrorCode::INVALID_PRODUCER_ID_MAPPING,
    ErrorCode::PRODUCER_FENCED,
    ErrorCode::INVALID_PRODUCER_EPOCH,
    ErrorCode::INVALID_TXN_STATE,
    ErrorCode::TRANSACTION_ABORTABLE,
];

/// Its transactional id, and its group.
pub(crate) fn name_of(producer: u32) -> String {
    format!("transactional-{producer}")
}

impl TransactionalProducer {
    /// The last thing that it does is to introduce itself, which ends whatever it has left open.
    pub(crate) async fn run(mut self) {
        let mut value = Value { producer: self.number, number: 0 };
        loop {
            while self.introduce().await.is_none() {}
            if self.is_over.get() {
                return;
            }
            while !self.is_over.get() {
                value.number += 1;
                if self.transact(value).await.is_none() {
                    break;
                }
                rest(&mut self.random, 2).await;
            }
        }
    }

    async fn introduce(&mut self) -> Option<()> {
        let request = InitProducerIdRequest {
            transactional_id: Some(name_of(self.number)),
            transaction_timeout_ms: TIMEOUT.as_millis() as i32,
            ..InitProducerIdRequest::default()
        };
        let error = |it: &InitProducerIdResponse| it.error_code;
        let answer = self.ask(COORDINATOR, [4, 5], &request, error).await?;
        self.go_on_as(answer.producer_id, answer.producer_epoch);
        Some(())
    }

    fn go_on_as(&mut self, id: i64, epoch: i16) {
        let life = &mut self.life;
        assert!(id != life.id || epoch >= life.epoch, "epoch {epoch} follows {}", life.epoch);
        (life.id, life.epoch) = (id, epoch);
        life.sequences.clear();
    }

    /// None: it gives up, wherever it is.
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
            self.ledger.learn_fate(value, Fate::Unknown);
        }
        let (producer_id, producer_epoch) = (self.life.id, self.life.epoch);
        let transactional_id = name_of(self.number);
        let request = EndTxnRequest { transactional_id, producer_id, producer_epoch, committed };
        let answer = self.ask(COORDINATOR, [3, 5], &request, |it: &EndTxnResponse| it.error_code).await?;
        if committed {
            self.ledger.learn_fate(value, Fate::Committed);
        }
        if self.raises_epoch {
            self.go_on_as(answer.producer_id, answer.producer_epoch);
        }
        Some(())
    }

    async fn write(&mut self, partition: i32, value: Value) -> Option<()> {
        if !self.raises_epoch {
            self.add_partition(partition).await?;
        }
        let sequence = self.life.sequences.entry(partition).or_default();
        let mut batch = BatchBuilder::new(BatchHeader {
            transactional: true,
            producer_id: self.life.id,
            producer_epoch: self.life.epoch,
            base_sequence: *sequence,
            ..BatchHeader::default()
        });
        *sequence += 1;
        batch.append(host().wall_ms(), None, Some(&value.to_bytes()), &[]).expect("a small batch");
        let request = produce_request((LEDGER, partition), batch.build().expect("a small batch").into());
        let request = ProduceRequest { transactional_id: Some(name_of(self.number)), ..request };
        let error = |it: &ProduceResponse| it.responses[0].partition_responses[0].error_code;
        let answer = self.ask(Whom::Leader(partition), [9, 12], &request, error).await?;
        self.ledger.learn_record(value, partition, answer.responses[0].partition_responses[0].base_offset);
        Some(())
    }

    async fn add_partition(&mut self, partition: i32) -> Option<()> {
        let topic = AddPartitionsToTxnTopic { name: LEDGER.to_owned(), partitions: vec![partition] };
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: name_of(self.number),
            v3_and_below_producer_id: self.life.id,
            v3_and_below_producer_epoch: self.life.epoch,
            v3_and_below_topics: vec![topic],
            ..AddPartitionsToTxnRequest::default()
        };
        let error = |it: &AddPartitionsToTxnResponse| {
            it.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
        };
        self.ask(COORDINATOR, [3, 3], &request, error).await.map(drop)
    }

    async fn commit_offset(&mut self, committed_offset: i64) -> Option<()> {
        let (name, producer_id, producer_epoch) = (name_of(self.number), self.life.id, self.life.epoch);
        if !self.raises_epoch {
            let (transactional_id, group_id) = (name.clone(), name.clone());
            let request = AddOffsetsToTxnRequest { transactional_id, producer_id, producer_epoch, group_id };
            self.ask(COORDINATOR, [3, 3], &request, |it: &AddOffsetsToTxnResponse| it.error_code).await?;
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
        self.ask(Whom::Coordinator(Coordinated::Group), [3, 5], &request, error).await.map(drop)
    }

    /// Asks some times. `versions`: of the older protocol, and of the newer.
    async fn ask<Q: Message, A: Message>(
        &mut self,
        whom: Whom,
        versions: [i16; 2],
        request: &Q,
        error_of: fn(&A) -> i16,
    ) -> Option<A> {
        for _ in 0..ATTEMPTS {
            let answer = self.ask_once(whom, versions[usize::from(self.raises_epoch)], request).await;
            let error = answer.as_ref().ok().map(|answer| ErrorCode(error_of(answer)));
            tracing::debug!(producer = self.number, self.life.epoch, ?whom, ?error, "{}", Q::NAME);
            match error {
                Some(ErrorCode::NONE) => return answer.ok(),
                Some(error) if SHUT_OUT.contains(&error) => return None,
                Some(error) => assert!(error.is_retriable(), "{} is refused: {error}", Q::NAME),
                None => {}
            }
            self.life.connections.remove(&whom);
            host().sleep(Duration::from_millis(self.random.below(1000))).await;
            // Kafka: in the older protocol no broker can tell a late end, or a late offset, from one of the next transaction.
            if error.is_none() && !self.raises_epoch && matches!(whom, Whom::Coordinator(_)) {
                return None;
            }
        }
        None
    }

    async fn ask_once<Q: Message, A: Message>(
        &mut self,
        whom: Whom,
        version: i16,
        request: &Q,
    ) -> io::Result<A> {
        let name = name_of(self.number);
        let client = match (self.life.connections.remove(&whom), whom) {
            (Some(client), _) => client,
            (None, Whom::Coordinator(of)) => Client::connect_to_coordinator(&self.brokers, of, &name).await?,
            (None, Whom::Leader(of)) => Client::connect_to_leader(&self.brokers, (LEDGER, of), &name).await?,
        };
        self.life.connections.entry(whom).or_insert(client).ask(version, request).await
    }
}

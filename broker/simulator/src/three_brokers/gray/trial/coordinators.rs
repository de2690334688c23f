//! How long transactions and offset commits wait for a frozen node, which may be their coordinator or only the
//! leader of a partition that needs a marker.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;

use protocol::error_code::ErrorCode;
use protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, EndTxnRequest, EndTxnResponse,
    InitProducerIdRequest, InitProducerIdResponse, Message, OffsetCommitRequest, OffsetCommitResponse,
};
use reactor::host;

use super::{Trial, create};
use crate::client::{Client, CoordinatorType, with_timeout};
use crate::three_brokers::gray_faults::GrayFault::Freeze;
use crate::wide_writer::{BACKOFF, LOOKUP_TIMEOUT, SHORT_TIMEOUT, Waits};

const MARKED: &str = "marked";
/// Their hashes are consecutive, so each has another coordinator.
const NAMES: [&str; 3] = ["a", "b", "c"];

/// A client of one coordinator, which retries each request until it succeeds.
struct Session {
    brokers: Rc<[SocketAddr]>,
    kind: CoordinatorType,
    name: &'static str,
    client: Option<Client>,
    waits: Rc<Waits>,
    is_stopping: Rc<Cell<bool>>,
}

impl Trial {
    pub(in super::super) fn coordinates_during_a_freeze(&mut self) {
        let [victim, peer, third] = [self.victim, self.peer, self.third];
        for topic in ["__transaction_state", "__consumer_offsets", MARKED] {
            create(
                &self.run,
                topic,
                &[[victim, third, peer], [third, peer, victim], [peer, victim, third]],
                &[],
            );
        }
        let transactions = NAMES.map(|name| self.start_session(CoordinatorType::Transaction, name));
        let commits = NAMES.map(|name| self.start_session(CoordinatorType::Group, name));
        self.run_ms(1500);
        let longest_ms =
            |all: &[Rc<Waits>], now_ns| all.iter().map(|it| it.take_longest_ms(now_ns)).max().unwrap_or(0);
        for all in [&transactions, &commits] {
            assert!(all.iter().all(|it| it.count() > 0), "the clients have started");
            longest_ms(all, self.run.world.now_ns());
        }
        let fault = Freeze(vec![victim]);
        self.run.inject(&fault);
        self.run_ms(3000);
        self.expect("transaction ms", longest_ms(&transactions, self.run.world.now_ns()), 1000..=1500);
        self.expect("commit ms", longest_ms(&commits, self.run.world.now_ns()), 1000..=1500);
        self.run.repair(&fault);
    }

    fn start_session(&self, kind: CoordinatorType, name: &'static str) -> Rc<Waits> {
        let (clients, waits) = (&self.run.clients, Rc::<Waits>::default());
        let (brokers, is_stopping) = (clients.brokers.clone(), clients.is_stopping.clone());
        let session = Session { brokers, kind, name, client: None, waits: waits.clone(), is_stopping };
        match kind {
            CoordinatorType::Transaction => clients.spawn(session.transact()),
            CoordinatorType::Group => clients.spawn(session.commit()),
        }
        waits
    }
}

impl Session {
    /// A transaction can add partitions only once the previous one has all its markers.
    async fn transact(mut self) {
        let id = self.name.to_owned();
        let init = InitProducerIdRequest {
            transactional_id: Some(id.clone()),
            transaction_timeout_ms: 60_000,
            ..Default::default()
        };
        let InitProducerIdResponse { producer_id, producer_epoch, .. } =
            self.call(4, &init, |it: &InitProducerIdResponse| it.error_code).await;
        let add = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: id.clone(),
            v3_and_below_producer_id: producer_id,
            v3_and_below_producer_epoch: producer_epoch,
            v3_and_below_topics: vec![AddPartitionsToTxnTopic {
                name: MARKED.to_owned(),
                partitions: vec![0, 1, 2],
            }],
            ..Default::default()
        };
        let end = EndTxnRequest { transactional_id: id, producer_id, producer_epoch, committed: true };
        let error = |it: &AddPartitionsToTxnResponse| {
            it.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
        };
        let waits = self.waits.clone();
        while !self.is_stopping.get() {
            let transaction = async {
                self.call(3, &add, error).await;
                self.call(3, &end, |it: &EndTxnResponse| it.error_code).await;
            };
            waits.time(transaction).await;
            host().sleep(BACKOFF).await;
        }
    }

    async fn commit(mut self) {
        let partitions = vec![OffsetCommitRequestPartition::default()];
        let topics =
            vec![OffsetCommitRequestTopic { name: MARKED.to_owned(), partitions, ..Default::default() }];
        let request = OffsetCommitRequest { group_id: self.name.to_owned(), topics, ..Default::default() };
        let error = |it: &OffsetCommitResponse| it.topics[0].partitions[0].error_code;
        let waits = self.waits.clone();
        while !self.is_stopping.get() {
            waits.time(async { _ = self.call(8, &request, error).await }).await;
            host().sleep(BACKOFF).await;
        }
    }

    async fn call<Q: Message, A: Message>(
        &mut self,
        version: i16,
        request: &Q,
        error_of: fn(&A) -> i16,
    ) -> A {
        loop {
            if let Some(response) = self.call_once(version, request).await {
                match ErrorCode(error_of(&response)) {
                    ErrorCode::NONE => return response,
                    ErrorCode::CONCURRENT_TRANSACTIONS => {}
                    error if error.is_retriable() => self.client = None,
                    error => panic!("{} fails: {error}", Q::NAME),
                }
            }
            host().sleep(BACKOFF).await;
        }
    }

    async fn call_once<Q: Message, A: Message>(&mut self, version: i16, request: &Q) -> Option<A> {
        let connecting = Client::connect_to_coordinator(&self.brokers, self.kind, self.name);
        let mut client = match self.client.take() {
            Some(client) => client,
            None => with_timeout(LOOKUP_TIMEOUT, connecting).await.ok()?.ok()?,
        };
        let response = with_timeout(SHORT_TIMEOUT, client.call(version, request)).await.ok()?.ok()?;
        self.client = Some(client);
        Some(response)
    }
}

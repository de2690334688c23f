//! Queries and ends transactions, through their coordinators and through partition leaders.

use std::collections::BTreeMap;

use bytes::Bytes;
use cluster::transactions::TRANSACTIONS_TOPIC;
use protocol::error_code::ErrorCode;
use protocol::messages::describe_transactions_response::TransactionState;
use protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use protocol::messages::*;
use protocol::partitioner::partition_of_coordinator;

use super::{Target, Topic};
use crate::Client;
use crate::error::ClientError;
pub use crate::time::now_ms;

/// One entry of a ListTransactions response.
#[derive(Clone, Debug)]
pub struct TransactionListing {
    pub id: String,
    pub producer_id: i64,
    pub state: String,
    pub coordinator: i32,
}

/// A transaction that is open in a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenTransaction {
    pub topic: String,
    pub index: i32,
    pub leader: i32,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub coordinator_epoch: i32,
    pub start_offset: i64,
    /// The timestamp of the producer's last write.
    pub last_write_ms: i64,
}

impl OpenTransaction {
    pub fn location(&self) -> String {
        format!("{} [{}] from offset {}", self.topic, self.index, self.start_offset)
    }
}

const TRANSACTION_KEY_TYPE: i8 = 1;
/// The last Fetch version that identifies topics by name.
const FETCH_BY_NAME: i16 = 12;

/// The transaction timeout sent when fencing a producer. The value is arbitrary, because no transaction is
/// started.
const FENCE_TIMEOUT_MS: i32 = 60_000;

impl Client {
    /// Lists the transactional IDs of all coordinators, sorted by name and optionally filtered by state.
    pub(crate) fn transactional_ids(
        &mut self,
        state: Option<&str>,
    ) -> Result<Vec<TransactionListing>, ClientError> {
        // Refresh the list of brokers.
        self.topics()?;
        let nodes: Vec<i32> = self.brokers.keys().copied().collect();
        let mut ids = Vec::new();
        for node in nodes {
            ids.extend(self.transactional_ids_of(node, state)?);
        }
        ids.sort_by(|a, b| a.id.cmp(&b.id));
        Ok(ids)
    }

    /// Lists the transactional IDs that one broker coordinates.
    pub fn transactional_ids_of(
        &mut self,
        node: i32,
        state: Option<&str>,
    ) -> Result<Vec<TransactionListing>, ClientError> {
        let state_filters = state.into_iter().map(str::to_owned).collect();
        let request = ListTransactionsRequest { state_filters, ..Default::default() };
        let response: ListTransactionsResponse = self.request(Target::Node(node), &request, i16::MAX)?;
        ClientError::check(response.error_code, None, || format!("transactions of node {node}"))?;
        let ids = response.transaction_states.into_iter().map(|it| TransactionListing {
            id: it.transactional_id,
            producer_id: it.producer_id,
            state: it.transaction_state,
            coordinator: node,
        });
        Ok(ids.collect())
    }

    /// Like [`Client::transactional_ids`], but fails if the list could be incomplete. ListTransactions
    /// silently omits the IDs of partitions without a coordinator, and IDs that the caller is not authorized
    /// to describe.
    pub(crate) fn all_transactional_ids(&mut self) -> Result<Vec<TransactionListing>, ClientError> {
        let before = self.check_coordinators()?;
        let ids = self.transactional_ids(None)?;
        if self.check_coordinators()? != before {
            let what = format!("a coordinator moved while {TRANSACTIONS_TOPIC} was listed");
            return Err(ClientError::Rejected { what, code: ErrorCode::NOT_COORDINATOR, message: None });
        }
        Ok(ids)
    }

    /// Returns the transaction state topic, or `None` if no transaction was ever started.
    pub(crate) fn transactions_topic(&mut self) -> Result<Option<Topic>, ClientError> {
        match self.topic(TRANSACTIONS_TOPIC, super::IfMissing::Fail) {
            Err(ClientError::NoSuchTopic(_)) => Ok(None),
            found => found.map(Some),
        }
    }

    /// Checks that every partition's coordinator is available, by describing a probe ID that maps to the
    /// partition. Returns the partitions' leader epochs.
    fn check_coordinators(&mut self) -> Result<Vec<i32>, ClientError> {
        let Some(topic) = self.transactions_topic()? else { return Ok(Vec::new()) };
        let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        let mut probes = BTreeMap::new();
        for id in (0_u64..).map(|number| format!("millstream-probe-{number}")) {
            if probes.len() == topic.partitions.len() {
                break;
            }
            probes.entry(partition_of_coordinator(&id, count)).or_insert(id);
        }
        for (index, id) in probes {
            let what = || {
                format!(
                    "cannot detect hanging transactions without the coordinator of {TRANSACTIONS_TOPIC} \
                     [{index}]"
                )
            };
            let code = ErrorCode::LEADER_NOT_AVAILABLE;
            let leader = topic.leader(index).map_err(|_| ClientError::Rejected {
                what: what(),
                code,
                message: None,
            })?;
            let request = DescribeTransactionsRequest { transactional_ids: vec![id] };
            let response: DescribeTransactionsResponse =
                self.request(Target::Node(leader), &request, i16::MAX)?;
            match response.transaction_states.first().map(|it| ErrorCode(it.error_code)) {
                Some(ErrorCode::TRANSACTIONAL_ID_NOT_FOUND) => {}
                code => ClientError::check(code.unwrap_or(ErrorCode::UNKNOWN_SERVER_ERROR).0, None, what)?,
            }
        }
        Ok(topic.partitions.iter().map(|partition| partition.leader_epoch).collect())
    }

    /// Fetches batches from `fetch_offset` on, including uncommitted ones. Also returns the high watermark.
    /// The first batch is returned even if it exceeds `max_bytes`.
    pub fn batches_from(
        &mut self,
        leader: i32,
        (topic, index): (&str, i32),
        fetch_offset: i64,
        max_bytes: i32,
    ) -> Result<(Bytes, i64), ClientError> {
        let partition_max_bytes = max_bytes;
        let partition =
            FetchPartition { partition: index, fetch_offset, partition_max_bytes, ..Default::default() };
        let request = FetchRequest {
            max_bytes,
            session_epoch: -1,
            topics: vec![FetchTopic {
                topic: topic.to_owned(),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        let response: FetchResponse = self.request(Target::Node(leader), &request, FETCH_BY_NAME)?;
        let what = || format!("cannot read {topic} [{index}]");
        ClientError::check(response.error_code, None, what)?;
        let found = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
        let code = ErrorCode::UNKNOWN_SERVER_ERROR;
        let found = found.ok_or_else(|| ClientError::Rejected { what: what(), code, message: None })?;
        ClientError::check(found.error_code, None, what)?;
        Ok((found.records.unwrap_or_default(), found.high_watermark))
    }

    /// Describes a transactional ID. Returns `None` if its coordinator does not know it.
    pub fn transaction(&mut self, id: &str) -> Result<Option<TransactionState>, ClientError> {
        let coordinator = self.find_coordinator(id, TRANSACTION_KEY_TYPE)?;
        let request = DescribeTransactionsRequest { transactional_ids: vec![id.to_owned()] };
        let response: DescribeTransactionsResponse =
            self.request(Target::Node(coordinator), &request, i16::MAX)?;
        let Some(found) = response.transaction_states.into_iter().next() else { return Ok(None) };
        if ErrorCode(found.error_code) == ErrorCode::TRANSACTIONAL_ID_NOT_FOUND {
            return Ok(None);
        }
        ClientError::check(found.error_code, None, || format!("transactional id {id}"))?;
        Ok(Some(found))
    }

    /// Fences a producer, which aborts its open transaction.
    pub fn fence_producer(&mut self, id: &str) -> Result<(), ClientError> {
        let coordinator = self.find_coordinator(id, TRANSACTION_KEY_TYPE)?;
        let request = InitProducerIdRequest {
            transactional_id: Some(id.to_owned()),
            transaction_timeout_ms: FENCE_TIMEOUT_MS,
            ..Default::default()
        };
        let response: InitProducerIdResponse = self.request(Target::Node(coordinator), &request, i16::MAX)?;
        ClientError::check(response.error_code, None, || format!("producer of {id}"))
    }

    /// Returns the open transactions in those partitions of a topic that have a leader.
    pub(crate) fn open_transactions(&mut self, topic: &Topic) -> Result<Vec<OpenTransaction>, ClientError> {
        let mut open = Vec::new();
        for (leader, indexes) in topic.by_leader(&topic.indexes()).0 {
            let mut producers = self.producers(leader, &topic.name, indexes)?;
            producers.retain(|(_, it)| it.current_txn_start_offset >= 0);
            open.extend(producers.into_iter().map(|(index, it)| OpenTransaction {
                topic: topic.name.clone(),
                index,
                leader,
                producer_id: it.producer_id,
                producer_epoch: i16::try_from(it.producer_epoch).unwrap_or(i16::MAX),
                coordinator_epoch: it.coordinator_epoch,
                start_offset: it.current_txn_start_offset,
                last_write_ms: it.last_timestamp,
            }));
        }
        Ok(open)
    }

    /// Writes a commit or abort marker directly to the partition, for a transaction that no coordinator will
    /// end.
    pub fn write_marker(&mut self, open: &OpenTransaction, is_commit: bool) -> Result<(), ClientError> {
        let topics =
            vec![WritableTxnMarkerTopic { name: open.topic.clone(), partition_indexes: vec![open.index] }];
        let marker = WritableTxnMarker {
            producer_id: open.producer_id,
            producer_epoch: open.producer_epoch,
            transaction_result: is_commit,
            topics,
            coordinator_epoch: open.coordinator_epoch,
            ..Default::default()
        };
        let request = WriteTxnMarkersRequest { markers: vec![marker] };
        let response: WriteTxnMarkersResponse =
            self.request(Target::Node(open.leader), &request, i16::MAX)?;
        let results =
            response.markers.iter().flat_map(|marker| &marker.topics).flat_map(|topic| &topic.partitions);
        for partition in results {
            let what =
                || format!("transaction of producer {} in {} [{}]", open.producer_id, open.topic, open.index);
            ClientError::check(partition.error_code, None, what)?;
        }
        Ok(())
    }
}

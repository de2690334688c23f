//! AddPartitionsToTxn (24), versions 0-5.
//!
//! Adds partitions to a producer's transaction. v2: PRODUCER_FENCED. v4: sent by brokers, with several
//! transactions per request and a verify-only mode (KIP-890). v5: the producer epoch is bumped with each
//! transaction.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::controller::is_internal_topic;
use cluster::machine::ProducerEpoch;
use cluster::transactions::{AddPartitions, ClientVersion};
use protocol::error_code::ErrorCode;
use protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};

use crate::auth::authorization::Permissions;
use crate::connections::Caller;
use crate::flight_recorder::trace::TraceSlot;
use crate::request::{Reply, Request, check_partition_count, map_fenced_error};
use crate::shard::Shard;

const BATCHED_FROM: i16 = 4;
const RAISES_EPOCH_FROM: i16 = 5;
const FENCED_FROM: i16 = 2;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<AddPartitionsToTxnRequest>,
) -> Reply {
    let (header, body, shard) = (request.header, request.body, shard.clone());
    let is_from_client = header.version < BATCHED_FROM;
    let transactions = match is_from_client {
        true => vec![AddPartitionsToTxnTransaction {
            transactional_id: body.v3_and_below_transactional_id,
            producer_id: body.v3_and_below_producer_id,
            producer_epoch: body.v3_and_below_producer_epoch,
            verify_only: false,
            topics: body.v3_and_below_topics,
        }],
        false => body.transactions,
    };
    let partitions = transactions.iter().flat_map(|it| &it.topics).map(|topic| topic.partitions.len());
    if let Some(rejection) = check_partition_count(partitions) {
        return rejection;
    }
    let permissions = shard.auth.permissions(caller, header.key);
    if !is_from_client && !permissions.allow(Operation::ClusterAction, Resource::CLUSTER) {
        let error_code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0;
        return header.reply(&AddPartitionsToTxnResponse { error_code, ..Default::default() });
    }
    if is_from_client
        && let Some(authorization_errors) = authorization_errors(&shard, permissions, &transactions[0])
    {
        let topics = transactions.into_iter().flat_map(|it| it.topics).collect();
        let results_by_topic_v3_and_below = by_topic(topics, authorization_errors);
        return header
            .reply(&AddPartitionsToTxnResponse { results_by_topic_v3_and_below, ..Default::default() });
    }
    let meter = caller.meter.clone();
    Reply::Later(Box::pin(async move {
        let mut results = Vec::with_capacity(transactions.len());
        for transaction in transactions {
            results.push(add(&shard, transaction, header.version, &meter.trace).await);
        }
        let mut response = AddPartitionsToTxnResponse::default();
        match is_from_client {
            true => response.results_by_topic_v3_and_below = results.remove(0).topic_results,
            false => response.results_by_transaction = results,
        }
        header.reply(&response)
    }))
}

/// Returns each partition's error if the client is not authorized for all of them. Kafka: internal topics are
/// always denied; offsets join a transaction through AddOffsetsToTxn.
fn authorization_errors(
    shard: &Shard,
    permissions: Permissions<'_>,
    transaction: &AddPartitionsToTxnTransaction,
) -> Option<Vec<ErrorCode>> {
    let each = |error: &dyn Fn(&str, i32) -> ErrorCode| {
        let partitions =
            transaction.topics.iter().flat_map(|it| it.partitions.iter().map(|at| (&*it.name, *at)));
        partitions.map(|(topic, at)| error(topic, at)).collect()
    };
    if !permissions.allow(Operation::Write, Resource::transactional_id(&transaction.transactional_id)) {
        return Some(each(&|_, _| ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED));
    }
    let may_write = |name: &&str| permissions.allow(Operation::Write, Resource::topic(name));
    let names: BTreeSet<&str> = transaction.topics.iter().map(|topic| &*topic.name).collect();
    let allowed: BTreeSet<&str> =
        names.iter().copied().filter(|name| !is_internal_topic(name)).filter(may_write).collect();
    (allowed != names).then(|| {
        each(&|topic, at| match shard.context.partition_id(topic, at) {
            _ if !allowed.contains(topic) => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            Err(error) => error,
            Ok(_) => ErrorCode::OPERATION_NOT_ATTEMPTED,
        })
    })
}

async fn add(
    shard: &Rc<Shard>,
    transaction: AddPartitionsToTxnTransaction,
    version: i16,
    trace: &TraceSlot,
) -> AddPartitionsToTxnResult {
    let AddPartitionsToTxnTransaction { transactional_id, producer_id, producer_epoch, verify_only, topics } =
        transaction;
    let partitions: Vec<(String, i32)> =
        topics.iter().flat_map(|topic| topic.partitions.iter().map(|at| (topic.name.clone(), *at))).collect();
    let is_known = |(topic, index): &(String, i32)| shard.context.partition_id(topic, *index).is_ok();
    let errors = if !partitions.iter().all(is_known) {
        // Kafka: either all partitions are added or none.
        let error = |it: &(String, i32)| match is_known(it) {
            true => ErrorCode::OPERATION_NOT_ATTEMPTED,
            false => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        };
        partitions.iter().map(error).collect()
    } else {
        let count = partitions.len();
        let request = AddPartitions {
            id: transactional_id.clone(),
            producer: ProducerEpoch { producer_id, epoch: producer_epoch },
            partitions: partitions.clone(),
            client_version: match version {
                RAISES_EPOCH_FROM.. => ClientVersion::RaisesEpoch,
                _ => ClientVersion::KeepsEpoch,
            },
        };
        match () {
            () if request.id.is_empty() => vec![ErrorCode::INVALID_REQUEST; count],
            () if verify_only => shard.coordinators.verify_partitions(request, trace).await,
            () => {
                let error = shard.coordinators.add_partitions(request, trace).await;
                vec![map_fenced_error(error, version >= FENCED_FROM); count]
            }
        }
    };
    AddPartitionsToTxnResult { transactional_id, topic_results: by_topic(topics, errors) }
}

fn by_topic(
    topics: Vec<AddPartitionsToTxnTopic>,
    errors: Vec<ErrorCode>,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let mut errors = errors.into_iter();
    // Kafka: a topic that is listed twice appears once in the response.
    let mut results: BTreeMap<String, Vec<AddPartitionsToTxnPartitionResult>> = BTreeMap::new();
    for topic in topics {
        let result = |(index, error): (i32, ErrorCode)| AddPartitionsToTxnPartitionResult {
            partition_index: index,
            partition_error_code: error.0,
        };
        results
            .entry(topic.name)
            .or_default()
            .extend(topic.partitions.into_iter().zip(&mut errors).map(result));
    }
    let topic = |(name, results_by_partition)| AddPartitionsToTxnTopicResult { name, results_by_partition };
    results.into_iter().map(topic).collect()
}

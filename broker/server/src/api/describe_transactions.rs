//! DescribeTransactions (65), version 0.
//!
//! Describes the producer and the transaction state of each transactional id (KIP-664).

use std::future::ready;
use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::transactions::DescribedTransaction;
use protocol::error_code::ErrorCode;
use protocol::messages::describe_transactions_response::{TopicData, TransactionState};
use protocol::messages::{DescribeTransactionsRequest, DescribeTransactionsResponse};
use storage::disk::LocalFuture;

use crate::auth::authorization::Permissions;
use crate::connections::Caller;
use crate::coordinator::command::DescribeTransaction;
use crate::request::{Reply, Request, check_group_count};
use crate::shard::Shard;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<DescribeTransactionsRequest>,
) -> Reply {
    let (header, ids) = (request.header, request.body.transactional_ids);
    if let Some(error_response) = check_group_count(ids.len()) {
        return error_response;
    }
    let permissions = shard.auth.permissions(caller, header.key);
    let pending = ids.into_iter().map(|id| {
        if !permissions.allow(Operation::Describe, Resource::transactional_id(&id)) {
            let error_response: LocalFuture<'static, _> =
                Box::pin(ready(Err(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED)));
            return (id, error_response);
        }
        let pending = shard.coordinators.submit(&id, DescribeTransaction(id.clone()));
        (id, Box::pin(async move { pending.await.result }))
    });
    let pending: Vec<_> = pending.collect();
    let (shard, caller) = (shard.clone(), caller.clone());
    Reply::Later(Box::pin(async move {
        let mut transaction_states = Vec::with_capacity(pending.len());
        for (id, pending) in pending {
            let permissions = shard.auth.permissions(&caller, header.key);
            transaction_states.push(match pending.await {
                Err(error @ ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED) => error_response(id, error),
                Ok(Some(described)) => transaction_state(permissions, id, described),
                _ if id.is_empty() => error_response(id, ErrorCode::INVALID_REQUEST),
                Ok(None) => error_response(id, ErrorCode::TRANSACTIONAL_ID_NOT_FOUND),
                Err(error) => error_response(id, error),
            });
        }
        header.reply(&DescribeTransactionsResponse { transaction_states, ..Default::default() })
    }))
}

fn error_response(transactional_id: String, error: ErrorCode) -> TransactionState {
    TransactionState { error_code: error.0, transactional_id, ..TransactionState::default() }
}

/// Builds the response entry, with only the topics that the caller may describe.
fn transaction_state(
    permissions: Permissions<'_>,
    transactional_id: String,
    described: DescribedTransaction,
) -> TransactionState {
    let topic = |(topic, partitions): (Box<str>, std::collections::BTreeSet<i32>)| TopicData {
        topic: topic.into(),
        partitions: partitions.into_iter().collect(),
    };
    let may_describe =
        |(topic, _): &(Box<str>, _)| permissions.is_visible(Operation::Describe, Resource::topic(topic));
    TransactionState {
        error_code: ErrorCode::NONE.0,
        transactional_id,
        transaction_state: described.state.name().to_owned(),
        transaction_timeout_ms: described.timeout_ms,
        transaction_start_time_ms: described.started_ms,
        producer_id: described.producer_id,
        producer_epoch: described.epoch,
        topics: described.partitions.into_iter().filter(may_describe).map(topic).collect(),
    }
}

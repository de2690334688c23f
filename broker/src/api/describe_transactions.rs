//! DescribeTransactions (65), version 0.
//!
//! Describes the producer and the transaction state of each transactional id (KIP-664).

use std::future::ready;
use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::transactions::{Command, Described, Reply as Decided, Transactions};
use protocol::error_code::ErrorCode;
use protocol::messages::describe_transactions_response::{TopicData, TransactionState};
use protocol::messages::{DescribeTransactionsRequest, DescribeTransactionsResponse};
use storage::disk::LocalFuture;

use super::{Caller, Reply, Request};
use crate::shard::Shard;
use crate::shard::access::Rights;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<DescribeTransactionsRequest>,
) -> Reply {
    let (header, ids) = (request.header, request.body.transactional_ids);
    if let Some(refused) = super::too_many_groups(ids.len()) {
        return refused;
    }
    let rights = shard.rights(caller, header.key);
    let asking = ids.into_iter().map(|id| {
        if !rights.allow(Operation::Describe, Resource::transactional_id(&id)) {
            let refused: LocalFuture<'static, _> =
                Box::pin(ready(Err(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED)));
            return (id, refused);
        }
        let asked = id.clone();
        let question = Box::new(move |ticket| Command::Describe(ticket, asked));
        let asking = shard.ask::<Transactions>(&id, question);
        (id, asking)
    });
    let asking: Vec<_> = asking.collect();
    let (shard, caller) = (shard.clone(), caller.clone());
    Reply::Later(Box::pin(async move {
        let mut transaction_states = Vec::with_capacity(asking.len());
        for (id, asking) in asking {
            let rights = shard.rights(&caller, header.key);
            transaction_states.push(match asking.await {
                Err(error @ ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED) => refused(id, error),
                Ok(Decided::Describe(Some(found))) => state(rights, id, found),
                _ if id.is_empty() => refused(id, ErrorCode::INVALID_REQUEST),
                Ok(Decided::Describe(None)) => refused(id, ErrorCode::TRANSACTIONAL_ID_NOT_FOUND),
                Ok(other) => unreachable!("unexpected coordinator reply to DescribeTransactions: {other:?}"),
                Err(error) => refused(id, error),
            });
        }
        header.reply(&DescribeTransactionsResponse { transaction_states, ..Default::default() })
    }))
}

fn refused(transactional_id: String, error: ErrorCode) -> TransactionState {
    TransactionState { error_code: error.0, transactional_id, ..TransactionState::default() }
}

/// Builds the response entry, with only the topics that the caller may describe.
fn state(rights: Rights<'_>, transactional_id: String, found: Described) -> TransactionState {
    let topic = |(topic, partitions): (Box<str>, std::collections::BTreeSet<i32>)| TopicData {
        topic: topic.into(),
        partitions: partitions.into_iter().collect(),
    };
    let may_see = |(topic, _): &(Box<str>, _)| rights.show(Operation::Describe, Resource::topic(topic));
    TransactionState {
        error_code: ErrorCode::NONE.0,
        transactional_id,
        transaction_state: found.state.name().to_owned(),
        transaction_timeout_ms: found.timeout_ms,
        transaction_start_time_ms: found.started_ms,
        producer_id: found.producer_id,
        producer_epoch: found.epoch,
        topics: found.partitions.into_iter().filter(may_see).map(topic).collect(),
    }
}

//! ListTransactions (66), versions 0-2.
//!
//! Lists the transactional ids of all cores (KIP-664). v1: filter by transaction duration. v2: filter by id
//! pattern.

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::groups::subscription::TopicPattern;
use cluster::transactions::{ListFilter, ListedTransaction, TransactionState};
use protocol::error_code::ErrorCode;
use protocol::messages::{ListTransactionsRequest, ListTransactionsResponse, list_transactions_response};

use crate::connections::Caller;
use crate::request::{CloseReason, Reply, Request};
use crate::shard::Shard;
use crate::workload::Workload;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<ListTransactionsRequest>) -> Reply {
    let (header, body) = (request.header, request.body);
    let pattern = match body.transactional_id_pattern.as_deref().filter(|text| !text.is_empty()) {
        None => None,
        Some(text) => match TopicPattern::parse(text) {
            Ok(pattern) => Some(pattern),
            Err(_) => {
                let error_code = ErrorCode::INVALID_REGULAR_EXPRESSION.0;
                return header.reply(&ListTransactionsResponse { error_code, ..Default::default() });
            }
        },
    };
    let (states, unknown_state_filters): (Vec<_>, Vec<_>) =
        body.state_filters.into_iter().partition(|name| TransactionState::is_name(name));
    let filter = ListFilter {
        states,
        is_of_unknown_states: !unknown_state_filters.is_empty(),
        producer_ids: body.producer_id_filters,
        duration_ms: body.duration_filter,
    };
    let pending = shard.coordinators.submit_to_all(filter);
    let (shard, caller) = (shard.clone(), caller.clone());
    Reply::Later(Box::pin(async move {
        let mut replies = pending.await;
        let workload = Workload::of(replies.iter().flatten().map(Vec::len).sum());
        let permissions = shard.auth.permissions(&caller, header.key);
        let may_describe =
            |id: &str| permissions.is_visible(Operation::Describe, Resource::transactional_id(id));
        for listed in replies.iter_mut().flatten() {
            // Stale ACLs would hide everything, without an error.
            if !shard.auth.can_authorize(&caller) {
                return Reply::Close(CloseReason::AclsStale);
            }
            listed.retain(|it| may_describe(&it.id));
            workload.yield_if_spent().await;
        }
        let finish = move || {
            let mut response = ListTransactionsResponse { unknown_state_filters, ..response(replies) };
            if let Some(pattern) = pattern {
                response.transaction_states.retain(|it| pattern.matches(&it.transactional_id));
            }
            response
        };
        header.reply_sized(workload, finish).await
    }))
}

/// Kafka: the response has an error while any coordinator partition is still loading.
fn response(replies: Vec<Result<Vec<ListedTransaction>, ErrorCode>>) -> ListTransactionsResponse {
    let mut response = ListTransactionsResponse::default();
    for listed in replies {
        match listed {
            Ok(ids) => {
                let state = |it: ListedTransaction| list_transactions_response::TransactionState {
                    transactional_id: it.id,
                    producer_id: it.producer_id,
                    transaction_state: it.state.to_owned(),
                };
                response.transaction_states.extend(ids.into_iter().map(state));
            }
            Err(error) => response.error_code = error.0,
        }
    }
    response
}

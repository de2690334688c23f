//! ListTransactions (66), versions 0-2.
//!
//! Lists the transactional ids of all cores (KIP-664). v1: filter by transaction duration. v2: filter by id
//! pattern.

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::groups::subscription::TopicPattern;
use cluster::transactions::{Command, ListFilter, Reply as Decided, TransactionState, Transactions};
use protocol::error_code::ErrorCode;
use protocol::messages::{ListTransactionsRequest, ListTransactionsResponse, list_transactions_response};

use super::{Caller, Reply, Request};
use crate::coordinator::{Answered, Question};
use crate::shard::Shard;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<ListTransactionsRequest>) -> Reply {
    let (header, asked) = (request.header, request.body);
    let pattern = match asked.transactional_id_pattern.as_deref().filter(|text| !text.is_empty()) {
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
        asked.state_filters.into_iter().partition(|name| TransactionState::is_name(name));
    let filter = ListFilter {
        states,
        is_of_unknown_states: !unknown_state_filters.is_empty(),
        producer_ids: asked.producer_id_filters,
        duration_ms: asked.duration_filter,
    };
    let question = move || -> Question<Transactions> {
        let filter = filter.clone();
        Box::new(move |ticket| Command::List(ticket, filter))
    };
    let asking = shard.ask_all::<Transactions>(question);
    let (shard, caller) = (shard.clone(), caller.clone());
    Reply::Later(Box::pin(async move {
        let mut answer = answer(asking.await);
        answer.unknown_state_filters = unknown_state_filters;
        let rights = shard.rights(&caller, header.key);
        let may_see = |id: &str| rights.show(Operation::Describe, Resource::transactional_id(id));
        answer.transaction_states.retain(|it| may_see(&it.transactional_id));
        if let Some(pattern) = pattern {
            answer.transaction_states.retain(|it| pattern.matches(&it.transactional_id));
        }
        header.reply(&answer)
    }))
}

/// Kafka: the response has an error while any coordinator partition is still loading.
fn answer(asked: Vec<Answered<Transactions>>) -> ListTransactionsResponse {
    let mut answer = ListTransactionsResponse::default();
    for listed in asked {
        match listed {
            Ok(Decided::List(ids)) => {
                let state =
                    |it: cluster::transactions::Listed| list_transactions_response::TransactionState {
                        transactional_id: it.id,
                        producer_id: it.producer_id,
                        transaction_state: it.state.to_owned(),
                    };
                answer.transaction_states.extend(ids.into_iter().map(state));
            }
            Ok(other) => unreachable!("unexpected coordinator reply to ListTransactions: {other:?}"),
            Err(error) => answer.error_code = error.0,
        }
    }
    answer
}

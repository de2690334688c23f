//! Serves another broker's request to the share coordinators of this one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster::access::{self, Resource};
use cluster::controller::ApiError;
use cluster::share_state::{Operation, ShareKey};
use protocol::error_code::ErrorCode;

use super::group::share_operation_weight;
use super::{Reply, Request, check_group_count};
use crate::auth::Auth;
use crate::auth::authorization::denial_message;
use crate::connections::Caller;
use crate::coordinator::Coordinators;
use crate::coordinator::share_state::wire::StateRequest;

pub(crate) fn serve<R: StateRequest>(
    auth: &Auth,
    coordinators: &Coordinators,
    caller: &Caller,
    request: Request<R>,
) -> Reply {
    let (header, body) = (request.header, request.body);
    let (group, mut operations) = (Arc::<str>::from(body.group()), body.operations());
    if let Some(rejection) = check_group_count(operations.len() * share_operation_weight(&group)) {
        return rejection;
    }
    if !auth.permissions(caller, header.key).allow(access::Operation::ClusterAction, Resource::CLUSTER) {
        let code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        let denied =
            operations.iter().map(|(id, _)| (*id, Err(ApiError { code, message: denial_message(code) })));
        return header.reply(&R::response(denied.collect()));
    }
    // Kafka: an incomplete request gets an empty response.
    if group.is_empty() || body.has_empty_topic() {
        return header.reply(&R::Response::default());
    }
    // Kafka's leaders put several writes for a partition into one request. Of other operations, the last
    // counts.
    let mut seen = BTreeSet::new();
    operations.reverse();
    operations.retain(|(id, operation)| matches!(operation, Operation::Write(_)) || seen.insert(*id));
    let submitted = operations.into_iter().rev().map(|(id, operation)| {
        let key = ShareKey { group: group.clone(), topic: id.topic, partition: id.index };
        (id, coordinators.submit_share_operation(key, operation))
    });
    let (ids, pending): (Vec<_>, Vec<_>) = submitted.unzip();
    let meter = caller.meter.clone();
    Reply::Later(Box::pin(async move {
        let mut replies = BTreeMap::new();
        for (id, reply) in ids.into_iter().zip(futures_util::future::join_all(pending).await) {
            let reply = reply.record_in(&meter.trace);
            // A partition has one result, which must not confirm a write that failed.
            if replies.get(&id).is_none_or(Result::is_ok) {
                replies.insert(id, reply.unwrap_or_else(|code| Err(ApiError::new(code, code.name()))));
            }
        }
        header.reply(&R::response(replies))
    }))
}

//! RestConsumer (32003), version 0. Private to Millstream.
//!
//! Carries an HTTP request from the node that received it to the node that holds the consumer instance. Only
//! the caller's own instances are found, and they use Kafka with the caller's permissions.

use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use cluster::access::{Operation, Resource, ResourceType};
use protocol::error_code::ErrorCode;
use protocol::messages::{RestConsumerRequest, RestConsumerResponse};
use reactor::timeout::with_timeout;

use crate::connections::Caller;
use crate::mailbox;
use crate::request::{Reply, Request};
use crate::rest_consumers::RestConsumers;
use crate::shard::Shard;

const SHUTDOWN_CHECK_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<RestConsumerRequest>) -> Reply {
    let (header, body, node_id) = (request.header, request.body, shard.context.config.node_id);
    let error =
        move |code: ErrorCode| RestConsumerResponse { error_code: code.0, node_id, ..Default::default() };
    let group = Resource { kind: ResourceType::Group, name: &body.group_id };
    if !shard.auth.permissions(caller, header.key).allow(Operation::Describe, group) {
        return header.reply(&error(ErrorCode::GROUP_AUTHORIZATION_FAILED));
    }
    let Some(consumers) = mailbox::find_local::<RestConsumers>() else {
        return header.reply(&error(ErrorCode::RESOURCE_NOT_FOUND));
    };
    let (listener, user, groups) = (caller.listener.clone(), caller.principal(), caller.user_groups());
    let (connection, core) = (caller.fetch_state.clone(), shard.context.clone());
    Reply::Later(Box::pin(async move {
        let mut serving = pin!(consumers.serve(&listener, &user, groups, body));
        // An abandoned poll must end at once, or it would take records that nobody receives.
        let mut served = pin!(poll_fn(|context| match connection.poll_disconnected(context) {
            true => Poll::Ready(None),
            false => serving.as_mut().poll(context),
        }));
        let mut outcome = None;
        // The instance ends with this node, so a waiting poll need not delay the shutdown.
        while outcome.is_none() && !core.is_closing() {
            outcome = with_timeout(SHUTDOWN_CHECK_INTERVAL, served.as_mut()).await;
        }
        header.reply(&match outcome.flatten() {
            Some(response) => RestConsumerResponse { node_id, ..response },
            None => error(ErrorCode::RESOURCE_NOT_FOUND),
        })
    }))
}

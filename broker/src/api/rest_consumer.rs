//! RestConsumer (32003), version 0. Private to Millstream.
//!
//! Carries an HTTP request from the node that received it to the node that holds the consumer instance. Only
//! the caller's own instances are found, and they use Kafka with the caller's permissions.

use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;

use cluster::access::{Operation, Resource, ResourceType};
use protocol::error_code::ErrorCode;
use protocol::messages::{RestConsumerRequest, RestConsumerResponse};

use crate::connections::Caller;
use crate::mailbox;
use crate::request::{Reply, Request};
use crate::rest_consumers::RestConsumers;
use crate::shard::Shard;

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
    let (listener, user) = (caller.listener.clone(), caller.identity.borrow().principal.clone());
    let connection = caller.fetch_state.clone();
    Reply::Later(Box::pin(async move {
        let mut serving = pin!(consumers.serve(&listener, &user, body));
        // An abandoned poll must end at once, or it would take records that nobody receives.
        let served = poll_fn(|context| match connection.poll_disconnected(context) {
            true => Poll::Ready(None),
            false => serving.as_mut().poll(context),
        });
        header.reply(&match served.await {
            Some(response) => RestConsumerResponse { node_id, ..response },
            None => error(ErrorCode::RESOURCE_NOT_FOUND),
        })
    }))
}

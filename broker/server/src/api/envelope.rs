//! Envelope (58), version 0.
//!
//! Carries a client's request that a broker has forwarded (KIP-590). The broker needs CLUSTER_ACTION. The
//! request inside is authorized and charged to quotas under the client's identity, address and client id.
//!
//! Kafka: NOT_CONTROLLER is an error of the envelope, so that the broker, and not the client, retries.

use std::net::SocketAddr;
use std::rc::Rc;

use bytes::Bytes;
use cluster::access::{Operation, Resource};
use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::frame::LENGTH_BYTES;
use protocol::messages::{EnvelopeRequest, EnvelopeResponse};

use crate::connections::{Caller, CallerState, Identity};
use crate::metadata::client::forward::{ForwardedClient, is_forwarded};
use crate::request::{CloseReason, Header, Reply, Request, parse};
use crate::shard::Shard;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<EnvelopeRequest>) -> Reply {
    let header = request.header;
    if !shard.auth.permissions(caller, header.key).allow(Operation::ClusterAction, Resource::CLUSTER) {
        return header.reply(&error_response(ErrorCode::CLUSTER_AUTHORIZATION_FAILED));
    }
    let (client, forwarded) = match unwrap(caller, request.body) {
        Ok(unwrapped) => unwrapped,
        Err(error) => return header.reply(&error_response(error)),
    };
    // Only the active controller is sure to have the newest ACLs.
    if caller.controller.as_ref().is_none_or(|it| it.voter.active_epoch().is_none()) {
        return header.reply(&error_response(ErrorCode::NOT_CONTROLLER));
    }
    let inner = forwarded.header.clone();
    match super::handle(shard, &client, forwarded) {
        Reply::Later(waiting) => {
            Reply::Later(Box::pin(async move { header.reply(&wrap(&inner, waiting.await)) }))
        }
        reply => header.reply(&wrap(&inner, reply)),
    }
}

/// Returns the forwarded request and the client that sent it.
fn unwrap(broker: &Caller, envelope: EnvelopeRequest) -> Result<(Caller, Request<Bytes>), ErrorCode> {
    let ForwardedClient { address, principal, groups, by_token } = ForwardedClient::of(&envelope)?;
    let user = crate::fair_work::user_of(&principal);
    let identity = Identity { principal, user, groups, by_token, ..Identity::anonymous() };
    // The broker counts the response's errors. Here they go to metrics of their own, which `wrap` reads.
    let request = parse(envelope.request_data, &Rc::default()).map_err(|_| ErrorCode::UNSUPPORTED_VERSION)?;
    if !is_forwardable(request.header.key) {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    let mut client = CallerState {
        peer: SocketAddr::new(address, 0),
        identity: Rc::new(identity.into()),
        quota_state: Rc::default(),
        ..CallerState::clone(broker)
    };
    if let Some(connection) = &mut client.controller {
        connection.is_forwarded = true;
    }
    Ok((client.into(), request))
}

/// Whether an envelope may carry this API. A broker forwards config changes after its own validation.
fn is_forwardable(key: ApiKey) -> bool {
    is_forwarded(key)
        || matches!(key, ApiKey::AlterConfigs | ApiKey::IncrementalAlterConfigs | ApiKey::AllocateProducerIds)
}

/// Wraps the reply to the forwarded request with the header `inner`.
fn wrap(inner: &Header, reply: Reply) -> EnvelopeResponse {
    let lost_leadership = match inner.key {
        ApiKey::DescribeQuorum => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        _ => ErrorCode::NOT_CONTROLLER,
    };
    match reply {
        _ if inner.metrics.has_error(inner.key, lost_leadership) => error_response(ErrorCode::NOT_CONTROLLER),
        Reply::Now(response) => {
            let frame = Bytes::from(response.into_parts().concat());
            EnvelopeResponse { response_data: Some(frame.slice(LENGTH_BYTES..)), error_code: 0 }
        }
        // Kafka: the broker then closes the client's connection.
        Reply::Close(CloseReason::Undecodable(_)) => error_response(ErrorCode::UNSUPPORTED_VERSION),
        _ => error_response(ErrorCode::UNKNOWN_SERVER_ERROR),
    }
}

fn error_response(error: ErrorCode) -> EnvelopeResponse {
    EnvelopeResponse { response_data: None, error_code: error.0 }
}

#[cfg(test)]
mod tests {
    use protocol::messages::CreatePartitionsResponse;
    use protocol::messages::create_partitions_response::CreatePartitionsTopicResult;

    use super::*;

    fn wrapped(error: ErrorCode) -> EnvelopeResponse {
        let inner =
            Header { key: ApiKey::CreatePartitions, version: 0, correlation_id: 7, metrics: Rc::default() };
        let result =
            CreatePartitionsTopicResult { name: "t".to_owned(), error_code: error.0, error_message: None };
        wrap(&inner, inner.reply(&CreatePartitionsResponse { results: vec![result], ..Default::default() }))
    }

    #[test]
    fn only_lost_leadership_becomes_an_error_of_the_envelope() {
        assert_eq!(wrapped(ErrorCode::NOT_CONTROLLER), error_response(ErrorCode::NOT_CONTROLLER));
        let response = wrapped(ErrorCode::INVALID_PARTITIONS);
        let expected = b"\0\0\0\x07\0\0\0\0\0\0\0\x01\0\x01t\0\x25\xff\xff";
        assert_eq!((response.error_code, response.response_data.as_deref()), (0, Some(&expected[..])));
    }
}

//! Passes a request to this node's part of the metadata quorum.

use cluster::access::{Operation, Resource};
use cluster::controller::ApiError;
use cluster::quorum;
use protocol::error_code::ErrorCode;
use protocol::messages::Message;

use super::{Header, Reply};
use crate::auth::authorization::denial_message;
use crate::connections::Caller;
use crate::shard::Shard;

/// Has the quorum handle `request` if the caller may perform `operation` on the cluster. `respond` turns the
/// outcome into the API's response.
pub(crate) fn pass_to_quorum<M: Message>(
    shard: &Shard,
    caller: &Caller,
    header: Header,
    operation: Operation,
    request: quorum::Request,
    respond: impl FnOnce(Result<quorum::Response, ApiError>) -> M + 'static,
) -> Reply {
    if !shard.auth.permissions(caller, header.key).allow(operation, Resource::CLUSTER) {
        let code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        return header.reply(&respond(Err(ApiError { code, message: denial_message(code) })));
    }
    if let Some(message) = obstacle(shard, &request) {
        return header.reply(&respond(Err(ApiError::new(ErrorCode::INVALID_REQUEST, message))));
    }
    let handling = shard.controller.quorum_request(listener_name(shard, caller), request);
    Reply::Later(Box::pin(async move {
        let outcome = handling.await.map_err(|error| ApiError::new(error.code(), error.to_string()));
        header.reply(&respond(outcome.map(|response| response.for_version(header.version))))
    }))
}

/// Why the configuration rules out a request. A second voter would work until the next restart of both.
fn obstacle(shard: &Shard, request: &quorum::Request) -> Option<String> {
    matches!(request, quorum::Request::AddRaftVoter(_)).then(|| shard.context.config.quorum_obstacle())?
}

/// The controller listener whose endpoints the response names: the caller's, or the first one if the caller
/// uses a broker listener of a single node.
fn listener_name(shard: &Shard, caller: &Caller) -> String {
    let first = shard.context.config.listeners.iter().find(|listener| listener.is_controller);
    first.filter(|_| caller.controller.is_none()).map_or(&*caller.listener, |it| &it.name).to_owned()
}

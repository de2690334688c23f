//! Rejects requests with strings too long for a record, before anything is decided.

use protocol::error_code::ErrorCode;
use protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, JoinGroupRequest, OffsetCommitRequest,
};

use super::classic::join;
use super::context::DecisionContext;
use super::offsets::commit;
use super::{Command, IncomingRequest, Reply};

/// Strings in records have 16-bit lengths. So do strings in requests, but replacing invalid UTF-8 can
/// lengthen them, and a generated member id is longer than its prefix.
const TEXT_BYTES_MAX: usize = i16::MAX as usize;
/// The length of the suffix that turns a client id or instance id into a member id.
const ID_BYTES: usize = 37;

/// Rejects a command whose strings do not fit in a record. Returns whether it did.
pub(super) fn reject_long_strings(command: &Command, ctx: &mut DecisionContext<'_>) -> bool {
    let rejected = match command {
        Command::JoinGroup(incoming) => !join_fits(incoming),
        Command::ConsumerGroupHeartbeat(incoming) => !heartbeat_fits(incoming),
        Command::OffsetCommit(incoming) => !commit_fits(&incoming.request),
        Command::TxnOffsetCommit(incoming) => !commit_fits(&incoming.request.offsets),
        _ => false,
    };
    if rejected {
        reject(command, ctx);
    }
    rejected
}

pub(super) fn fits(text: &str) -> bool {
    text.len() <= TEXT_BYTES_MAX
}

pub(super) fn all_fit<'a>(texts: impl IntoIterator<Item = &'a String>) -> bool {
    texts.into_iter().all(|text| fits(text))
}

fn join_fits(incoming: &IncomingRequest<JoinGroupRequest>) -> bool {
    let (request, client) = (&incoming.request, &incoming.client);
    let prefix = request.group_instance_id.as_ref().unwrap_or(&client.id);
    all_fit([&request.group_id, &request.protocol_type, &client.id, &client.host])
        && all_fit(request.protocols.iter().map(|protocol| &protocol.name))
        && prefix.len() + ID_BYTES <= TEXT_BYTES_MAX
}

fn heartbeat_fits(incoming: &IncomingRequest<ConsumerGroupHeartbeatRequest>) -> bool {
    let (request, client) = (&incoming.request, &incoming.client);
    let chosen =
        [&request.instance_id, &request.rack_id, &request.subscribed_topic_regex, &request.server_assignor];
    all_fit([&request.group_id, &request.member_id, &client.id, &client.host])
        && all_fit(chosen.into_iter().flatten())
        && all_fit(request.subscribed_topic_names.iter().flatten())
}

fn commit_fits(request: &OffsetCommitRequest) -> bool {
    let metadata = |topic: &'_ _| commit::longest_metadata(topic) <= TEXT_BYTES_MAX;
    fits(&request.group_id)
        && all_fit(request.topics.iter().map(|topic| &topic.name))
        && request.topics.iter().all(metadata)
}

fn reject(command: &Command, ctx: &mut DecisionContext<'_>) {
    let error = ErrorCode::INVALID_REQUEST;
    match command {
        Command::JoinGroup(incoming) => join::reject(incoming, "", error, ctx),
        Command::ConsumerGroupHeartbeat(incoming) => {
            let response = ConsumerGroupHeartbeatResponse { error_code: error.0, ..Default::default() };
            ctx.respond(incoming.ticket, Reply::ConsumerGroupHeartbeat(response));
        }
        Command::OffsetCommit(incoming) => {
            ctx.respond(
                incoming.ticket,
                Reply::OffsetCommit(commit::error_response(&incoming.request, error)),
            );
        }
        Command::TxnOffsetCommit(incoming) => {
            let response = commit::error_response(&incoming.request.offsets, error);
            ctx.respond(incoming.ticket, Reply::TxnOffsetCommit(response));
        }
        _ => (),
    }
}

//! Rejects requests with strings too long for a record, before anything is decided.

use protocol::error_code::ErrorCode;
use protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, JoinGroupRequest, OffsetCommitRequest,
};

use super::classic::join;
use super::offsets::commit;
use super::turn::Turn;
use super::{Asked, Command, Reply};

/// Strings in records have 16-bit lengths. So do strings in requests, but replacing invalid UTF-8 can
/// lengthen them, and a generated member id is longer than its prefix.
const TEXT_BYTES_MAX: usize = i16::MAX as usize;
/// The length of the suffix that turns a client id or instance id into a member id.
const ID_BYTES: usize = 37;

/// Rejects a command whose strings do not fit in a record. Returns whether it did.
pub(super) fn refuse_long_texts(command: &Command, turn: &mut Turn<'_>) -> bool {
    let refused = match command {
        Command::JoinGroup(asked) => !joins_in_short(asked),
        Command::ConsumerGroupHeartbeat(asked) => !beats_in_short(asked),
        Command::OffsetCommit(asked) => !commits_in_short(&asked.request),
        Command::TxnOffsetCommit(asked) => !commits_in_short(&asked.request.offsets),
        _ => false,
    };
    if refused {
        refuse(command, turn);
    }
    refused
}

fn fits(text: &str) -> bool {
    text.len() <= TEXT_BYTES_MAX
}

fn all_fit<'a>(texts: impl IntoIterator<Item = &'a String>) -> bool {
    texts.into_iter().all(|text| fits(text))
}

fn joins_in_short(asked: &Asked<JoinGroupRequest>) -> bool {
    let (request, client) = (&asked.request, &asked.client);
    let begins = request.group_instance_id.as_ref().unwrap_or(&client.id);
    all_fit([&request.group_id, &request.protocol_type, &client.id, &client.host])
        && all_fit(request.protocols.iter().map(|protocol| &protocol.name))
        && begins.len() + ID_BYTES <= TEXT_BYTES_MAX
}

fn beats_in_short(asked: &Asked<ConsumerGroupHeartbeatRequest>) -> bool {
    let (request, client) = (&asked.request, &asked.client);
    let chosen =
        [&request.instance_id, &request.rack_id, &request.subscribed_topic_regex, &request.server_assignor];
    all_fit([&request.group_id, &request.member_id, &client.id, &client.host])
        && all_fit(chosen.into_iter().flatten())
        && all_fit(request.subscribed_topic_names.iter().flatten())
}

fn commits_in_short(request: &OffsetCommitRequest) -> bool {
    let metadata = |topic: &'_ _| commit::longest_metadata(topic) <= TEXT_BYTES_MAX;
    fits(&request.group_id)
        && all_fit(request.topics.iter().map(|topic| &topic.name))
        && request.topics.iter().all(metadata)
}

fn refuse(command: &Command, turn: &mut Turn<'_>) {
    let error = ErrorCode::INVALID_REQUEST;
    match command {
        Command::JoinGroup(asked) => join::refuse(asked, "", error, turn),
        Command::ConsumerGroupHeartbeat(asked) => {
            let response = ConsumerGroupHeartbeatResponse { error_code: error.0, ..Default::default() };
            turn.answer(asked.ticket, Reply::ConsumerGroupHeartbeat(response));
        }
        Command::OffsetCommit(asked) => {
            turn.answer(asked.ticket, Reply::OffsetCommit(commit::refused(&asked.request, error)));
        }
        Command::TxnOffsetCommit(asked) => {
            let response = commit::refused(&asked.request.offsets, error);
            turn.answer(asked.ticket, Reply::TxnOffsetCommit(response));
        }
        _ => (),
    }
}

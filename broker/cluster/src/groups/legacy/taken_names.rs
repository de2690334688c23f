//! Errors for requests that use the name of a share or streams group.

use protocol::error_code::ErrorCode;
use protocol::messages::ConsumerGroupHeartbeatResponse;

use super::unserved::{STREAMS, UnservedGroups};
use crate::groups::classic::join;
use crate::groups::offsets::{commit, delete};
use crate::groups::{Command, Reply, TicketReply, listing};

/// The error reply for a command that would write under such a name or describe it as a classic group.
pub(super) fn rejection(unserved: &UnservedGroups, command: &Command) -> Option<TicketReply> {
    let id = command.group()?;
    let group_type = unserved.type_of(id)?;
    let not_found = ErrorCode::GROUP_ID_NOT_FOUND;
    let (ticket, reply) = match command {
        Command::JoinGroup(incoming) => {
            let error = ErrorCode::INCONSISTENT_GROUP_PROTOCOL;
            (incoming.ticket, Reply::JoinGroup(join::error_response("", error)))
        }
        Command::ConsumerGroupHeartbeat(incoming) => {
            let response = ConsumerGroupHeartbeatResponse {
                error_code: not_found.0,
                error_message: Some(format!("Group {id} is not a consumer group.")),
                ..Default::default()
            };
            (incoming.ticket, Reply::ConsumerGroupHeartbeat(response))
        }
        Command::OffsetCommit(incoming) => {
            // Kafka: a streams group has offsets, which only its members commit.
            let error = if group_type == STREAMS { ErrorCode::UNKNOWN_MEMBER_ID } else { not_found };
            (incoming.ticket, Reply::OffsetCommit(commit::error_response(&incoming.request, error)))
        }
        Command::TxnOffsetCommit(incoming) => (
            incoming.ticket,
            Reply::TxnOffsetCommit(commit::error_response(&incoming.request.offsets, not_found)),
        ),
        Command::OffsetDelete(incoming) => {
            (incoming.ticket, Reply::OffsetDelete(delete::error_response(not_found)))
        }
        // Not GROUP_ID_NOT_FOUND, which callers interpret as already deleted.
        Command::DeleteGroup(incoming) => (incoming.ticket, Reply::DeleteGroup(ErrorCode::NON_EMPTY_GROUP)),
        Command::DescribeGroup(incoming) => {
            (incoming.ticket, Reply::DescribeGroup(listing::describe_error(id, true, incoming.version)))
        }
        _ => return None,
    };
    Some(TicketReply { ticket, reply })
}

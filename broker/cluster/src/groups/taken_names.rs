//! Errors for requests that use the name of a share or streams group.

use protocol::error_code::ErrorCode;
use protocol::messages::ConsumerGroupHeartbeatResponse;

use super::classic::join;
use super::offsets::{commit, delete};
use super::unserved::{STREAMS, UnservedGroups};
use super::{Answer, Command, Reply, listing};

/// The error reply for a command that would write under such a name or describe it as a classic group.
pub(super) fn refusal(unserved: &UnservedGroups, command: &Command) -> Option<Answer> {
    let id = command.group()?;
    let group_type = unserved.type_of(id)?;
    let not_found = ErrorCode::GROUP_ID_NOT_FOUND;
    let (ticket, reply) = match command {
        Command::JoinGroup(asked) => {
            let error = ErrorCode::INCONSISTENT_GROUP_PROTOCOL;
            (asked.ticket, Reply::JoinGroup(join::refusal("", error)))
        }
        Command::ConsumerGroupHeartbeat(asked) => {
            let response = ConsumerGroupHeartbeatResponse {
                error_code: not_found.0,
                error_message: Some(format!("Group {id} is not a consumer group.")),
                ..Default::default()
            };
            (asked.ticket, Reply::ConsumerGroupHeartbeat(response))
        }
        Command::OffsetCommit(asked) => {
            // Kafka: a streams group has offsets, which only its members commit.
            let error = if group_type == STREAMS { ErrorCode::UNKNOWN_MEMBER_ID } else { not_found };
            (asked.ticket, Reply::OffsetCommit(commit::refused(&asked.request, error)))
        }
        Command::TxnOffsetCommit(asked) => {
            (asked.ticket, Reply::TxnOffsetCommit(commit::refused(&asked.request.offsets, not_found)))
        }
        Command::OffsetDelete(asked) => (asked.ticket, Reply::OffsetDelete(delete::refused(not_found))),
        // Not GROUP_ID_NOT_FOUND, which callers interpret as already deleted.
        Command::DeleteGroup(asked) => (asked.ticket, Reply::DeleteGroup(ErrorCode::NON_EMPTY_GROUP)),
        Command::DescribeGroup(asked) => {
            (asked.ticket, Reply::DescribeGroup(listing::not_described(id, true, asked.version)))
        }
        _ => return None,
    };
    Some(Answer { ticket, reply })
}

//! Rejections that the heartbeats of consumer, share and streams groups have in common.

use protocol::error_code::ErrorCode;

/// The error code and message with which a member is rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct MemberError {
    pub(super) error: ErrorCode,
    pub(super) text: String,
}

impl MemberError {
    pub(super) fn new(error: ErrorCode, text: impl Into<String>) -> Self {
        Self { error, text: text.into() }
    }
}

pub(super) fn unknown_member(group: &str, member: &str) -> MemberError {
    MemberError::new(
        ErrorCode::UNKNOWN_MEMBER_ID,
        format!("Member {member} is not a member of group {group}."),
    )
}

pub(super) fn unknown_instance(instance: &str) -> MemberError {
    MemberError::new(ErrorCode::UNKNOWN_MEMBER_ID, format!("Instance id {instance} is unknown."))
}

pub(super) fn fenced_instance(member: &str, instance: &str, current: &str) -> MemberError {
    let text = format!("Static member {member} with instance id {instance} was fenced by member {current}.");
    MemberError::new(ErrorCode::FENCED_INSTANCE_ID, text)
}

pub(super) fn unreleased_instance(member: &str, instance: &str, current: &str) -> MemberError {
    let text = format!(
        "Static member {member} with instance id {instance} cannot join the group because the instance id is \
         owned by {current} member."
    );
    MemberError::new(ErrorCode::UNRELEASED_INSTANCE_ID, text)
}

pub(super) fn invalid(text: &str) -> MemberError {
    MemberError::new(ErrorCode::INVALID_REQUEST, text)
}

// Kafka: a string is blank if all its characters are at most U+0020.
pub(super) fn not_blank(value: Option<&str>, message: &str) -> Result<(), MemberError> {
    match value {
        Some(value) if value.chars().all(|char| char <= ' ') => Err(invalid(message)),
        _ => Ok(()),
    }
}

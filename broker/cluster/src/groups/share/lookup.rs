//! Finds a share group by its id.

use std::collections::BTreeMap;

use protocol::error_code::ErrorCode;

use super::ShareGroup;
use crate::groups::group::{Group, Kind};
use crate::groups::member_error::MemberError;
use crate::groups::name::Name;

pub(super) type Groups = BTreeMap<Name, Group>;

/// Returns `None` if the id is free. Kafka: not even an empty group of another type becomes a share group.
pub(super) fn find<'a>(groups: &'a Groups, id: &str) -> Result<Option<&'a ShareGroup>, MemberError> {
    match groups.get(id).map(|group| &group.kind) {
        Some(Kind::Share(group)) => Ok(Some(group)),
        Some(_) => Err(not_found(format!("Group {id} is not a share group."))),
        None => Ok(None),
    }
}

pub(super) fn existing<'a>(groups: &'a Groups, id: &str) -> Result<&'a ShareGroup, MemberError> {
    find(groups, id)?.ok_or_else(|| not_found(format!("Group {id} not found.")))
}

pub(super) fn not_found(text: String) -> MemberError {
    MemberError::new(ErrorCode::GROUP_ID_NOT_FOUND, text)
}

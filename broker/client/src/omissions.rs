//! What a result lacks, and why. A result without omissions is complete.

use std::collections::BTreeSet;

use protocol::error_code::ErrorCode;
use schemars::JsonSchema;
use serde::Serialize;

use crate::error::ClientError;

/// Why a part of a result is missing. The order is from the worst to the least.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum OmissionReason {
    /// Records were deleted before they were read.
    Deleted,
    /// A batch is corrupt or too large, or a record cannot be decoded.
    Unreadable,
    /// A broker did not respond or failed, or a partition has no leader.
    Unavailable,
    /// The user lacks a permission.
    Denied,
    /// Records follow a transaction that is still open.
    OpenTransaction,
    /// A broker throttles the user.
    Quota,
    /// The result reached a limit on its size or its work.
    Limit,
    /// A group has no usable committed offset in a partition that has records.
    NoCommit,
}

/// One missing part of a result.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
pub struct Omission {
    pub reason: OmissionReason,
    pub message: String,
}

/// Distinct omissions, worst first. Beyond [`OF_ONE_REASON_MAX`], those of a reason become one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(transparent)]
pub struct Omissions(BTreeSet<Omission>);

const OF_ONE_REASON_MAX: usize = 20;
/// Sorts after the messages that it stands for.
const MORE: &str = "… and more of the same kind";

impl Omissions {
    pub fn add(&mut self, reason: OmissionReason, message: impl Into<String>) {
        let omission = Omission { reason, message: message.into() };
        let is_full = self.iter().filter(|it| it.reason == reason).count() >= OF_ONE_REASON_MAX;
        if is_full && !self.0.contains(&omission) {
            self.0.insert(Omission { reason, message: MORE.to_owned() });
        } else {
            self.0.insert(omission);
        }
    }

    pub fn add_error(&mut self, error: &ClientError) {
        self.add(OmissionReason::of(error), error.to_string());
    }

    pub fn extend(&mut self, other: &Self) {
        other.iter().for_each(|it| self.add(it.reason, &it.message));
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Omission> {
        self.0.iter()
    }
}

impl OmissionReason {
    pub fn of(error: &ClientError) -> Self {
        match error.code() {
            Some(
                ErrorCode::TOPIC_AUTHORIZATION_FAILED
                | ErrorCode::GROUP_AUTHORIZATION_FAILED
                | ErrorCode::CLUSTER_AUTHORIZATION_FAILED
                | ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
            ) => Self::Denied,
            Some(ErrorCode::THROTTLING_QUOTA_EXCEEDED) => Self::Quota,
            Some(ErrorCode::CORRUPT_MESSAGE) => Self::Unreadable,
            _ => Self::Unavailable,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_omissions_of_one_kind_hide_no_worse_one() {
        let mut omissions = Omissions::default();
        (0..1000).for_each(|at| omissions.add(OmissionReason::NoCommit, format!("partition {at}")));
        omissions.add(OmissionReason::Deleted, "lost");
        let messages = Vec::from_iter(omissions.iter().map(|it| it.message.as_str()));
        assert_eq!((messages.len(), messages[0], messages[21]), (22, "lost", MORE));
    }
}

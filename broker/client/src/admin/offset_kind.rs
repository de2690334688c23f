//! Reads, resets and deletes the offsets of a group of any type.

use protocol::error_code::ErrorCode;

use super::groups::{CommittedOffsets, GroupListing, GroupOffsets, GroupResults, SHARE};
use super::partitions::PartitionResults;
use crate::Client;
use crate::error::ClientError;

/// Which offsets a group has. All operations are retried until the client's timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetKind {
    Committed,
    /// The start offsets of a share group.
    Share,
}

impl OffsetKind {
    pub fn of_type(group_type: &str) -> Self {
        if group_type == SHARE { Self::Share } else { Self::Committed }
    }

    /// A group that does not exist counts as one with committed offsets.
    pub fn of(client: &mut Client, group: &str) -> Result<Self, ClientError> {
        let described = client.retry(|client| {
            let coordinator = client.coordinator(group)?;
            client.share_groups(coordinator, &[group.to_owned()])?.remove(group).transpose()
        });
        match described {
            // Only a share group that exists has topics that the caller may not describe.
            Ok(Some(_)) | Err(ClientError::Rejected { code: ErrorCode::TOPIC_AUTHORIZATION_FAILED, .. }) => {
                Ok(Self::Share)
            }
            Ok(None) | Err(ClientError::Unsupported { .. }) => Ok(Self::Committed),
            Err(error) => Err(error),
        }
    }

    pub fn read(self, client: &mut Client, group: &str) -> Result<GroupOffsets, ClientError> {
        client.retry(|client| match self {
            Self::Committed => client.committed(group).map(GroupOffsets::from),
            Self::Share => client.share_offsets(group),
        })
    }

    /// Fails with `NON_EMPTY_GROUP` if the group has members.
    pub fn reset(
        self,
        client: &mut Client,
        group: &str,
        offsets: &CommittedOffsets,
    ) -> Result<PartitionResults, ClientError> {
        let results = client.retry(|client| match self {
            Self::Committed => client.commit(group, offsets),
            Self::Share => client.alter_share_offsets(group, offsets),
        })?;
        let mut codes = results.values().filter_map(|result| result.as_ref().err()?.code());
        if codes.any(|code| code == ErrorCode::UNKNOWN_MEMBER_ID) {
            let what = format!("cannot reset the offsets of group {group}");
            return Err(ClientError::Rejected { what, code: ErrorCode::NON_EMPTY_GROUP, message: None });
        }
        Ok(results)
    }

    /// A share group loses the offsets of all partitions of the topics.
    pub fn delete(
        self,
        client: &mut Client,
        group: &str,
        offsets: &CommittedOffsets,
    ) -> Result<PartitionResults, ClientError> {
        client.retry(|client| match self {
            Self::Committed => client.delete_offsets(group, offsets),
            Self::Share => client.delete_share_offsets(group, offsets),
        })
    }
}

impl Client {
    /// Fetches the offsets of groups of one coordinator, with one request for each kind.
    pub fn offsets_of(
        &mut self,
        coordinator: i32,
        groups: &[GroupListing],
    ) -> Result<GroupResults<GroupOffsets>, ClientError> {
        let [share, others] = [OffsetKind::Share, OffsetKind::Committed].map(|kind| {
            let of_kind = groups.iter().filter(|it| OffsetKind::of_type(&it.kind) == kind);
            of_kind.map(|it| it.name.clone()).collect::<Vec<_>>()
        });
        let mut offsets = GroupResults::new();
        if !share.is_empty() {
            offsets.extend(self.share_offsets_of(coordinator, &share)?);
        }
        if !others.is_empty() {
            let committed = self.committed_of(coordinator, &others)?.into_iter();
            offsets.extend(committed.map(|(name, it)| (name, it.map(GroupOffsets::from))));
        }
        Ok(offsets)
    }
}

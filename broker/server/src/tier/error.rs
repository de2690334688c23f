//! Why a background task of the tier has stopped.

use std::ops::Range;

use protocol::error_code::ErrorCode;
use tiering::backup::PREFIX as BACKUP_PREFIX;
use tiering::metadata::METADATA_TOPIC;
use tiering::owner::{OWNER_KEY, RESERVED_PREFIX};
use tiering::store::StoreError;

use super::metadata::MetadataError;

#[derive(Debug, thiserror::Error)]
pub(crate) enum TaskError {
    /// No failure: the leader, a setting or the log has changed, or the broker is shutting down.
    #[error("the task was interrupted")]
    Interrupted,
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Metadata(#[from] MetadataError),
    #[error(transparent)]
    Log(#[from] storage::Error),
    #[error("the partition is unavailable: {0}")]
    Partition(ErrorCode),
    #[error(
        "the offsets {} to {} are in neither tier, and broker {broker} may have them, but: {reason}; bring its \
         replica back, or delete the records below offset {}", .offsets.start, .offsets.end - 1, .offsets.end
    )]
    Gap { offsets: Range<i64>, broker: i32, reason: String },
    #[error(
        "the object store is ahead of this broker, which therefore changes nothing there: it has {0}; if this is \
         a test of a backup, stop it; otherwise run `millstream tier restore` on empty data directories to get \
         that back, or `millstream tier resume` to give it up"
    )]
    Behind(String),
    #[error(
        "the object store is ahead of this partition, whose copies and deletions therefore stop: it has {0}; see \
         docs/operate/tiering.md to get that back, or run `millstream tier resume` to give it up"
    )]
    PartitionBehind(String),
    #[error(
        "the cluster does not know the topic {0}, and has not seen its deletion; its remote segments are deleted in \
         {1} hours, unless the metadata is restored"
    )]
    UnknownTopic(String, i64),
    #[error("the topic's name is too long for a directory store, so its records expire without a copy")]
    LongName,
    #[error("timed out waiting for {0}")]
    Timeout(&'static str),
    #[error("the leader epochs of the records from offset {0} are unknown")]
    UnknownEpochs(i64),
    #[error(
        "local retention stops at offset {0}, which is in no remote segment of this replica's leader epochs; make \
         the replica the leader, so that it copies its segments"
    )]
    Uncopied(i64),
    #[error("{METADATA_TOPIC} lacks the stored segments below offset {0}; run `millstream tier verify`")]
    UnlistedSegments(i64),
    #[error(
        "the key prefix belongs to cluster {0:?}; give each cluster its own rsm.config.key.prefix, or, to replace \
         a lost one, run `millstream tier restore` on empty data directories"
    )]
    OtherCluster(String),
    #[error(
        "the key prefix belongs to another {METADATA_TOPIC} topic, as after a restore; to replace a lost \
         cluster, run `millstream tier restore` on empty data directories; to take the prefix back, delete {OWNER_KEY}"
    )]
    OtherMetadataTopic,
    #[error(
        "the object store has another cluster's backups; run `millstream tier restore` on empty data directories \
         to recover that cluster, or move all of {BACKUP_PREFIX} away and restart the brokers"
    )]
    ForeignBackups,
    #[error(
        "the object store lacks the segments that were copied; check its location and key prefix, or, if they \
         are lost, create any object under {RESERVED_PREFIX}"
    )]
    WrongStore,
}

impl From<ErrorCode> for TaskError {
    fn from(code: ErrorCode) -> Self {
        if code == ErrorCode::NOT_LEADER_OR_FOLLOWER { Self::Interrupted } else { Self::Partition(code) }
    }
}

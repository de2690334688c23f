//! Why a background task of the tier has stopped.

use protocol::error_code::ErrorCode;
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
    #[error("timed out waiting for {0}")]
    Timeout(&'static str),
    #[error("the leader epochs of the records from offset {0} are unknown")]
    UnknownEpochs(i64),
    #[error("{METADATA_TOPIC} lacks the stored segments below offset {0}; run `millstream tier verify`")]
    UnlistedSegments(i64),
    #[error("the key prefix belongs to cluster {0:?}; give each cluster its own rsm.config.key.prefix")]
    OtherCluster(String),
    #[error(
        "the key prefix belongs to another {METADATA_TOPIC} topic, as after a restore; if this is the only \
         cluster that uses it, delete {OWNER_KEY}"
    )]
    OtherMetadataTopic,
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

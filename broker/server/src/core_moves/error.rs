//! Why a partition was not moved to another core.

use protocol::error_code::ErrorCode;

/// The partition stays on its core, except that a move may still complete after [`MoveError::TimedOut`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum MoveError {
    #[error("there is no such core; this broker has cores 0 to {}", .cores - 1)]
    NoSuchCore { cores: usize },
    #[error("the partition does not exist")]
    UnknownPartition,
    #[error("this broker has no replica of the partition")]
    NoReplica,
    #[error("partitions of internal topics stay on the core of their coordinator")]
    CoordinatorPartition,
    /// A later attempt may succeed.
    #[error("the partition cannot be moved now, because {0}; try again later")]
    Busy(&'static str),
    /// The mover itself tries again after this.
    #[error("the partition's leader is handing over")]
    HandingOver,
    #[error("the partition's log cannot be handed over: {0}")]
    Storage(String),
    #[error("the broker is shutting down")]
    ShuttingDown,
    #[error("the move did not complete in time, but may still do so")]
    TimedOut,
}

impl MoveError {
    pub(crate) fn code(&self) -> ErrorCode {
        match self {
            Self::NoSuchCore { .. } | Self::CoordinatorPartition => ErrorCode::INVALID_REQUEST,
            Self::UnknownPartition => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            Self::NoReplica => ErrorCode::REPLICA_NOT_AVAILABLE,
            Self::Busy(_) | Self::HandingOver => ErrorCode::REASSIGNMENT_IN_PROGRESS,
            Self::Storage(_) => ErrorCode::KAFKA_STORAGE_ERROR,
            Self::ShuttingDown => ErrorCode::BROKER_NOT_AVAILABLE,
            Self::TimedOut => ErrorCode::REQUEST_TIMED_OUT,
        }
    }
}

impl From<storage::Error> for MoveError {
    fn from(error: storage::Error) -> Self {
        Self::Storage(error.to_string())
    }
}

//! The metadata log, Kafka's `__cluster_metadata-0`, and a broker's contact with the controller.
//!
//! - A [`Voter`] owns the log on a controller node, and an [`Observer`](observer::Observer) on a node that is
//!   only a broker. Both run on core 0, and queue committed records in a [`MetadataFeed`].
//! - [`MetadataService`] hands those records to one subscriber. It knows nothing of partitions or listeners.
//! - [`ControllerClient`] sends commands from any core to the active controller, local or remote.
//! - [`BrokerLifecycle`] registers a cluster member and sends its heartbeats.
//! - [`start_controller`] starts the controller's side of that, and its periodic duties.
//! - [`HealthChecker`] finds a sick node long before its session expires.

use std::collections::HashMap;
use std::sync::Arc;

use cluster::controller::ApiError;
use cluster::metadata::{ApplyError, MetadataRecord};
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;

use crate::partition::records::ReadError;

mod active;
mod balancer;
pub(crate) mod client;
pub(crate) mod command;
pub(crate) mod cost;
mod duties;
pub(crate) mod feed;
mod health;
mod last_committed;
mod lifecycle;
mod local;
mod maintenance;
mod monitor;
pub(crate) mod mutation_quota;
mod node;
pub(crate) mod observer;
mod quorum_state;
mod reader;
mod remote;
mod replay;
pub(crate) mod service;
pub mod snapshot;
mod voter;

pub(crate) use self::client::ControllerClient;
pub(crate) use cluster::quorum::Status as QuorumStatus;
pub(crate) use duties::start_controller;
pub(crate) use feed::MetadataFeed;
pub(crate) use health::{HealthChecker, Succession};
pub(crate) use lifecycle::BrokerLifecycle;
pub(crate) use node::{Node, was_registered_by_millstream};
pub use quorum_state::{Epochs, RECOVERY_EPOCH_GAP_MIN, recovered_quorum_state};
pub(crate) use replay::ReplayedMetadata;
pub(crate) use service::MetadataService;
pub(crate) use voter::{Voter, handovers};

/// The topic id that Kafka gives the metadata topic.
pub(crate) const METADATA_TOPIC: Uuid = Uuid::from_u64_pair(0, 1);

pub const METADATA_NAME: &str = "__cluster_metadata";

/// Committed metadata records, each with its offset.
#[derive(Clone)]
pub(crate) struct CommittedRecords {
    pub(crate) records: Arc<Vec<(i64, MetadataRecord)>>,
    /// The level of `kraft.version`, the only feature that no metadata record carries.
    pub(crate) kraft_version: i16,
}

/// Returns the ids of the topics that `records` create and then remove, by topic name.
pub(crate) fn removed_topics<'a>(
    records: impl Iterator<Item = &'a MetadataRecord>,
) -> HashMap<String, Vec<Uuid>> {
    let (mut names, mut removed) = (HashMap::new(), HashMap::<_, Vec<_>>::new());
    for record in records {
        match record {
            MetadataRecord::Topic(topic) => _ = names.insert(topic.topic_id, topic.name.clone()),
            MetadataRecord::RemoveTopic(removal) => {
                if let Some(name) = names.remove(&removal.topic_id) {
                    removed.entry(name).or_default().push(removal.topic_id);
                }
            }
            _ => {}
        }
    }
    removed
}

/// A failure to read or write the metadata log, or to execute a controller command.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum ControllerError {
    #[error("{0}")]
    Log(#[from] storage::Error),
    #[error("invalid metadata record at offset {offset}: {why}")]
    Record { offset: i64, why: String },
    #[error("metadata snapshot {path} is incomplete or corrupt: {why}")]
    CorruptSnapshot { path: String, why: String },
    #[error(
        "the log starts at offset {start_offset} and no snapshot covers the earlier records, so metadata is \
         missing. Restore the *.checkpoint files of {METADATA_NAME}-0{}",
        if .corrupt_snapshots.is_empty() { String::new() } else { format!(" ({})", .corrupt_snapshots.join("; ")) }
    )]
    MissingRecords { start_offset: i64, corrupt_snapshots: Vec<String> },
    #[error(
        "the log's metadata.version is older than 3.3, which Millstream cannot write. Upgrade it with \
         the Apache Kafka that wrote it: kafka-features.sh upgrade --release-version 3.3, or newer"
    )]
    VersionTooOld,
    #[error("the broker is shutting down")]
    Closed,
    #[error("this node is not the active controller")]
    NotController,
    #[error("the metadata quorum did not commit the operation in time; it may still take effect")]
    TimedOut,
    #[error("this broker cannot register with the cluster: {0}")]
    Registration(String),
    #[error("this operation must be handled by the cluster's controllers: {0}")]
    Forwarded(String),
    #[error("{} {}", .0.code.name(), .0.message.as_deref().unwrap_or(""))]
    Rejected(ApiError),
}

impl ControllerError {
    /// The error code for a client whose request failed with this error.
    pub(crate) fn code(&self) -> ErrorCode {
        match self {
            Self::NotController => ErrorCode::NOT_CONTROLLER,
            Self::TimedOut => ErrorCode::REQUEST_TIMED_OUT,
            Self::Rejected(rejection) => rejection.code,
            _ => ErrorCode::KAFKA_STORAGE_ERROR,
        }
    }
}

impl From<ApiError> for ControllerError {
    fn from(rejection: ApiError) -> Self {
        Self::Rejected(rejection)
    }
}

impl From<ReadError> for ControllerError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Log(error) => Self::Log(error),
            ReadError::Batch { offset, why } => Self::Record { offset, why },
        }
    }
}

impl From<ApplyError> for ControllerError {
    fn from(error: ApplyError) -> Self {
        Self::Record { offset: error.offset, why: error.reason }
    }
}

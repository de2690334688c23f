//! The metadata log, Kafka's `__cluster_metadata-0`, and a broker's contact with the controller.
//!
//! - [`MetadataService`] owns the log, on core 0. It is a [`Voter`] on a single node, which is a quorum of
//!   one, and an [`Observer`](observer::Observer) of remote controllers otherwise. It knows nothing of
//!   partitions or listeners, and hands committed records to one subscriber.
//! - [`ControllerClient`] sends commands from any core to the active controller, local or remote.
//! - [`BrokerLifecycle`] registers a cluster member and sends its heartbeats.

use std::collections::HashMap;
use std::sync::Arc;

use cluster::controller::ApiError;
use cluster::metadata::{ApplyError, MetadataRecord};
use protocol::ids::Uuid;

use crate::partition::records::ReadError;

mod active;
pub(crate) mod client;
pub(crate) mod command;
mod lifecycle;
mod maintenance;
pub(crate) mod mutation_quota;
mod node;
pub(crate) mod observer;
mod quorum_state;
mod reader;
mod remote;
mod replay;
pub(crate) mod service;
pub(crate) mod snapshot;
mod voter;

pub(crate) use self::client::ControllerClient;
pub(crate) use lifecycle::BrokerLifecycle;
pub(crate) use node::Node;
pub(crate) use quorum_state::Epochs;
pub(crate) use replay::ReplayedMetadata;
pub(crate) use service::MetadataService;
pub(crate) use voter::Voter;

/// The topic id that Kafka gives the metadata topic.
pub(crate) const METADATA_TOPIC: Uuid = Uuid::from_u64_pair(0, 1);

pub(crate) const METADATA_NAME: &str = "__cluster_metadata";

/// Committed metadata records, each with its offset.
#[derive(Clone)]
pub(crate) struct CommittedRecords {
    pub(crate) records: Arc<[(i64, MetadataRecord)]>,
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

/// The status of the metadata quorum, in which this node is the only voter.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QuorumStatus {
    pub(crate) epoch: i32,
    pub(crate) end_offset: i64,
    pub(crate) high_watermark: i64,
    /// The id of the directory that holds the metadata log; zero with a static quorum.
    pub(crate) directory_id: Uuid,
    /// The level of the `kraft.version` feature; 0 with a static quorum.
    pub(crate) kraft_version: i16,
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
    #[error("this broker cannot register with the cluster: {0}")]
    Registration(String),
    #[error("this operation must be handled by the cluster's controllers: {0}")]
    Forwarded(String),
    #[error("{} {}", .0.code.name(), .0.message.as_deref().unwrap_or(""))]
    Rejected(ApiError),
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

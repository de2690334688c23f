//! The error that ends a startup.

use std::io;

use security::tls::stores::StoreError;
use storage::format::{METADATA_LOG, QUORUM_STATE};

use crate::metadata::ControllerError;

/// Why the broker failed to start, or stopped.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    #[error("{0}")]
    DataDir(String),
    #[error("cannot listen on {address}: {source}")]
    Listen { address: String, source: io::Error },
    #[error("listener {listener}: {source}")]
    Keys { listener: String, source: StoreError },
    #[error("{0}")]
    Runtime(#[from] io::Error),
    #[error("metadata log: {0}")]
    Metadata(String),
    #[error("{0}")]
    Membership(String),
    #[error("cannot create topic {name}: {why}")]
    InitialTopic { name: String, why: String },
    #[error("object store: {0}")]
    ObjectStore(#[from] tiering::store::StoreError),
}

impl ServerError {
    pub(crate) fn membership(error: impl std::fmt::Display) -> Self {
        Self::Membership(error.to_string())
    }

    /// Adds the next step if a segment of a controller's metadata log is corrupt.
    pub(crate) fn reading_metadata(error: ControllerError) -> Self {
        match &error {
            ControllerError::Log(storage::Error::Corrupt { path, .. })
                if path.starts_with(METADATA_LOG) && !path.ends_with(QUORUM_STATE) =>
            {
                Self::Metadata(format!(
                    "{error}. If other controllers have a leader, move {METADATA_LOG} out of the data \
                     directory and start again. Otherwise keep it, because it may be the only copy, and \
                     see docs/operate/controllers.md"
                ))
            }
            _ => error.into(),
        }
    }
}

impl From<ControllerError> for ServerError {
    fn from(error: ControllerError) -> Self {
        Self::Metadata(error.to_string())
    }
}

impl From<storage::Error> for ServerError {
    fn from(error: storage::Error) -> Self {
        Self::DataDir(error.to_string())
    }
}

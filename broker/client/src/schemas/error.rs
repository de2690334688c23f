//! The errors of the registry's operations and of the codec.

use schema::{PayloadError, SchemaError};

use crate::error::ClientError;

#[derive(Debug, thiserror::Error)]
pub enum RegistryError {
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The registry's HTTP status, `error_code` and `message`.
    #[error("{message}")]
    Rejected { status: u16, code: i32, message: String },
    #[error("the schema registry's response is malformed: {0}")]
    Malformed(#[from] serde_json::Error),
    #[error("invalid schema: {0}")]
    Schema(#[from] SchemaError),
    #[error("there is no schema id in its prefix or in a header")]
    Unframed,
    #[error(transparent)]
    Payload(#[from] PayloadError),
}

impl RegistryError {
    pub const SUBJECT_NOT_FOUND: i32 = 40401;
    pub const INCOMPATIBLE: i32 = 40901;

    /// The registry's `error_code`.
    pub fn code(&self) -> Option<i32> {
        if let Self::Rejected { code, .. } = self { Some(*code) } else { None }
    }
}

//! What differs between S3 and a directory: a single attempt at each operation, on a valid key with its
//! prefix. Threads, retries and deadlines are the service's.

use std::ops::Range;

use async_trait::async_trait;
use bytes::Bytes;

use super::{ErrorKind, Page};

pub(super) type Attempt<T> = Result<T, Failure>;

#[async_trait]
pub(super) trait Backend: Send + Sync {
    async fn put(&self, key: &str, content: Vec<Bytes>, mode: WriteMode) -> Attempt<()>;
    async fn get(&self, key: &str, selection: Selection) -> Attempt<Bytes>;
    async fn delete(&self, key: &str) -> Attempt<()>;
    async fn list(&self, prefix: &str, token: Option<String>) -> Attempt<Page>;
    /// Returns the upload's id.
    async fn start_upload(&self, key: &str) -> Attempt<String>;
    /// Returns the tag by which [`Backend::complete_upload`] refers to the part.
    async fn put_part(&self, key: &str, id: &str, part: Part) -> Attempt<String>;
    async fn complete_upload(&self, key: &str, id: &str, tags: Vec<String>) -> Attempt<()>;
    async fn abort_upload(&self, key: &str, id: &str) -> Attempt<()>;
}

#[derive(Clone, Copy)]
pub(super) enum WriteMode {
    Replace,
    Create,
}

#[derive(Clone)]
pub(super) struct Part {
    pub(super) index: usize,
    pub(super) position: u64,
    pub(super) content: Vec<Bytes>,
}

/// Which bytes of an object to read.
#[derive(Clone)]
pub(super) enum Selection {
    Whole { bytes_max: u64 },
    Range(Range<u64>),
}

impl Selection {
    /// The selected range of an object of the given size, and an empty buffer with the capacity for it.
    pub(super) fn prepare(self, bytes: u64) -> Attempt<(Range<u64>, Vec<u8>)> {
        let corrupt =
            |but| Failure::permanent(ErrorKind::Corrupt, format!("it has {bytes} bytes, but {but}"));
        let range = match self {
            Self::Whole { bytes_max } if bytes <= bytes_max => 0..bytes,
            Self::Whole { bytes_max } => return Err(corrupt(format!("the limit is {bytes_max}"))),
            Self::Range(range) if range.start <= range.end && range.end <= bytes => range,
            Self::Range(range) => return Err(corrupt(format!("should contain {range:?}"))),
        };
        let mut buffer = Vec::new();
        buffer.try_reserve_exact((range.end - range.start) as usize).map_err(|it| corrupt(it.to_string()))?;
        Ok((range, buffer))
    }
}

/// Why an attempt failed.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{reason}")]
pub(super) struct Failure {
    pub(super) kind: ErrorKind,
    pub(super) reason: String,
    /// Whether an immediate retry may succeed.
    pub(super) is_transient: bool,
}

impl Failure {
    pub(super) fn transient(kind: ErrorKind, reason: impl Into<String>) -> Self {
        Self { kind, reason: reason.into(), is_transient: true }
    }

    pub(super) fn permanent(kind: ErrorKind, reason: impl Into<String>) -> Self {
        Self { kind, reason: reason.into(), is_transient: false }
    }
}

pub(super) fn random() -> u64 {
    let mut bytes = [0; 8];
    aws_lc_rs::rand::fill(&mut bytes).expect("the kernel provides random bytes");
    u64::from_ne_bytes(bytes)
}

//! The interface to an object store.
//!
//! An operation starts when its method is called, runs on the store's own threads, and ends by a deadline
//! after bounded retries. Dropping its future does not undo it, and a failed write may have taken effect.
//! Keys are relative to the configured prefix.

mod backend;
pub mod config;
mod directory;
mod key;
pub mod memory;
mod s3;
pub mod service;

use std::ops::Range;

use bytes::Bytes;
use storage::disk::LocalFuture;

pub use s3::check_credentials_file;

pub type StoreFuture<T> = LocalFuture<'static, Result<T, StoreError>>;

/// Checks downloaded bytes on the store's thread, so that a core does not have to.
pub type Verifier = Box<dyn Fn(&[u8]) -> Result<(), String> + Send + Sync>;

/// One thread's handle to an object store.
pub trait Store {
    /// Writes an object atomically and durably.
    fn put(&self, key: &str, parts: Vec<Bytes>) -> StoreFuture<()>;
    /// Like [`Store::put`], but fails with [`ErrorKind::AlreadyExists`] instead of replacing an object.
    /// On a store without conditional writes, concurrent calls may all succeed.
    fn create(&self, key: &str, bytes: Bytes) -> StoreFuture<()>;
    /// Starts to write a large object in parts.
    fn upload(&self, key: &str) -> StoreFuture<Box<dyn Upload>>;
    /// Reads a whole object. One above `bytes_max` is [`ErrorKind::Corrupt`].
    fn get(&self, key: &str, bytes_max: u64) -> StoreFuture<Bytes>;
    /// Reads exactly `range`. A shorter object, or bytes that `verifier` rejects, are [`ErrorKind::Corrupt`].
    fn get_range(&self, key: &str, range: Range<u64>, verifier: Option<Verifier>) -> StoreFuture<Bytes>;
    /// Deletes an object. A missing one is no error.
    fn delete(&self, key: &str) -> StoreFuture<()>;
    /// Lists the objects whose keys start with `prefix`, which is empty or ends in a slash, in no particular
    /// order. `token` is the previous page's [`Page::next`].
    fn list(&self, prefix: &str, token: Option<String>) -> StoreFuture<Page>;
}

/// An object that is being written. It is invisible until completed, and aborted if dropped.
pub trait Upload {
    /// Adds the next part. All but the last have the same size, of at least 5 MiB. Several may be in flight.
    fn put_part(&mut self, parts: Vec<Bytes>) -> StoreFuture<()>;
    /// Makes the object visible and durable. All parts must have succeeded.
    fn complete(self: Box<Self>) -> StoreFuture<()>;
}

#[derive(Clone, Debug, Default)]
pub struct Page {
    pub objects: Vec<Object>,
    pub next: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    pub key: String,
    pub bytes: u64,
    pub modified_ms: i64,
}

/// The message names the operation and the key, and never contains a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct StoreError {
    pub kind: ErrorKind,
    pub message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    NotFound,
    AlreadyExists,
    AccessDenied,
    Corrupt,
    /// The object or the operation uses a feature that is not implemented.
    Unsupported,
    /// The store is down, slow or full.
    Unavailable,
}

/// Lists all pages. Any of them may be empty, as where a versioned bucket has many delete markers.
pub(crate) async fn list_all(
    store: &dyn Store,
    prefix: &str,
    mut visit: impl FnMut(Object),
) -> Result<(), StoreError> {
    let mut token = None;
    loop {
        let page = store.list(prefix, token).await?;
        page.objects.into_iter().for_each(&mut visit);
        token = page.next;
        if token.is_none() {
            return Ok(());
        }
    }
}

impl StoreError {
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }
}

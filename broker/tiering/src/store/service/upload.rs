//! Multipart uploads.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use tokio::sync::Mutex;

use super::completion::CoreSender;
use super::lane::Lane;
use crate::store::backend::{Attempt, Failure, Part};
use crate::store::{ErrorKind, StoreFuture, Upload};

/// An upload that the store knows of. Each part in flight holds it, so an abort follows the last of them.
pub(super) struct OpenUpload {
    lane: Arc<Lane>,
    full_key: String,
    id: String,
    /// Of the parts that have succeeded, by index.
    tags: Mutex<BTreeMap<usize, String>>,
    is_complete: AtomicBool,
    /// Nobody waits for its parts any more.
    is_dropped: AtomicBool,
}

impl OpenUpload {
    pub(super) async fn start(lane: Arc<Lane>, key: String) -> Attempt<Self> {
        let full_key = lane.full_key(&key)?;
        let id = lane.retry(|| lane.backend.start_upload(&full_key)).await?;
        Ok(Self {
            lane,
            full_key,
            id,
            tags: Mutex::default(),
            is_complete: false.into(),
            is_dropped: false.into(),
        })
    }

    async fn put_part(self: Arc<Self>, part: Part) -> Attempt<()> {
        let Self { lane, full_key, id, .. } = &*self;
        let tag = lane
            .persist(
                full_key,
                || !self.is_dropped.load(Ordering::Relaxed),
                || lane.backend.put_part(full_key, id, part.clone()),
            )
            .await?;
        self.tags.lock().await.insert(part.index, tag);
        Ok(())
    }

    async fn complete(self: Arc<Self>, parts: usize) -> Attempt<()> {
        let Self { lane, full_key, id, .. } = &*self;
        let tags: Vec<String> = self.tags.lock().await.values().cloned().collect();
        if tags.len() < parts {
            return Err(Failure::permanent(ErrorKind::Unavailable, "a part has not been written"));
        }
        lane.persist(full_key, || true, || lane.backend.complete_upload(full_key, id, tags.clone())).await?;
        self.is_complete.store(true, Ordering::Relaxed);
        Ok(())
    }
}

impl Drop for OpenUpload {
    fn drop(&mut self) {
        if !*self.is_complete.get_mut() {
            let (lane, key, id) = (self.lane.clone(), take(&mut self.full_key), take(&mut self.id));
            // If this fails, the parts remain as they do after a crash.
            self.lane.runtime.spawn(async move { lane.retry(|| lane.backend.abort_upload(&key, &id)).await });
        }
    }
}

/// The core's side of an upload, which numbers the parts.
pub(super) struct PartWriter {
    upload: Arc<OpenUpload>,
    key: String,
    sender: Option<CoreSender>,
    parts: usize,
    bytes: u64,
}

impl PartWriter {
    pub(super) fn new(upload: OpenUpload, key: String, sender: Option<CoreSender>) -> Self {
        Self { upload: Arc::new(upload), key, sender, parts: 0, bytes: 0 }
    }

    fn spawn(&self, work: impl Future<Output = Attempt<()>> + Send + 'static) -> StoreFuture<()> {
        self.upload.lane.spawn(&self.sender, "write", &self.key, |_, _| work)
    }
}

impl Drop for PartWriter {
    fn drop(&mut self) {
        self.upload.is_dropped.store(true, Ordering::Relaxed);
    }
}

impl Upload for PartWriter {
    fn put_part(&mut self, content: Vec<Bytes>) -> StoreFuture<()> {
        let part = Part { index: self.parts, position: self.bytes, content };
        self.parts += 1;
        self.bytes += part.content.iter().map(|bytes| bytes.len() as u64).sum::<u64>();
        self.spawn(self.upload.clone().put_part(part))
    }

    fn complete(self: Box<Self>) -> StoreFuture<()> {
        self.spawn(self.upload.clone().complete(self.parts))
    }
}

//! The process's transfer threads, and each core's [`Store`] on top of them.
//!
//! Downloads have their own threads and connections, because a consumer waits for them. Everything else runs
//! at a lower priority than the cores.

mod completion;
mod disk_cache;
mod lane;
mod upload;

use std::future::ready;
use std::ops::Range;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;

use super::backend::{Attempt, Backend, Failure, Selection, WriteMode};
use super::config::{Location, StoreConfig};
use super::directory::Directory;
use super::s3::S3;
use super::{ErrorKind, Object, Page, Store, StoreError, StoreFuture, Upload, Verifier};
pub use completion::{CoreSender, block_on};
use disk_cache::DiskCache;
use lane::{Lane, Priority, Threads};
use upload::{OpenUpload, PartWriter};

/// The threads end when the service and all its stores are dropped. Operations in flight are abandoned.
#[derive(Clone)]
pub struct StoreService {
    downloads: Arc<Lane>,
    background: Arc<Lane>,
    disk_cache: Option<Arc<DiskCache>>,
    _threads: Arc<[Threads; 2]>,
}

impl StoreService {
    /// Starts the threads, which inherit the caller's CPU affinity. Does not contact the store.
    ///
    /// `state_dir` is a local directory in which the directory store remembers that its root was mounted.
    pub fn start(config: &StoreConfig, state_dir: Option<&Path>) -> Result<Self, StoreError> {
        let [for_downloads, for_background] = backends(config, state_dir)?;
        let (downloads, download_threads) = Lane::start(config, for_downloads, Priority::Normal)?;
        let (background, background_threads) = Lane::start(config, for_background, Priority::Low)?;
        let disk_cache = config.disk_cache.as_ref().map(|it| DiskCache::start(it, &background.runtime));
        Ok(Self {
            downloads,
            background,
            disk_cache,
            _threads: Arc::new([download_threads, background_threads]),
        })
    }

    /// Reads the local files that the settings name, as [`StoreService::start`] does.
    pub fn check(config: &StoreConfig) -> Result<(), StoreError> {
        backends(config, None).map(drop)
    }

    /// A store for the calling core, to which `sender` delivers jobs.
    pub fn store_for_core(&self, sender: CoreSender) -> Rc<dyn Store> {
        Rc::new(StoreHandle { service: self.clone(), sender: Some(sender) })
    }

    /// A store for use with [`block_on`].
    pub fn store(&self) -> Rc<dyn Store> {
        Rc::new(StoreHandle { service: self.clone(), sender: None })
    }
}

/// One for each lane, because a connection is served by the threads that opened it.
fn backends(config: &StoreConfig, state_dir: Option<&Path>) -> Result<[Box<dyn Backend>; 2], StoreError> {
    match &config.location {
        Location::Directory { root, is_default } => {
            let directory = Directory::new(root, *is_default, state_dir);
            Ok([Box::new(directory.with_own_queue()), Box::new(directory)])
        }
        Location::S3(s3) => {
            let new = || S3::new(s3).map_err(|failure| StoreError::new(failure.kind, failure.reason));
            Ok([Box::new(new()?), Box::new(new()?)])
        }
    }
}

/// For servers without conditional writes, and file systems without hard links.
async fn put_if_absent(lane: &Lane, key: &str, content: Vec<Bytes>) -> Attempt<()> {
    match lane.retry(|| lane.backend.get(key, Selection::Range(0..1))).await {
        Ok(_) => Err(Failure::permanent(ErrorKind::AlreadyExists, "the object exists")),
        Err(failure) if failure.kind == ErrorKind::NotFound => {
            lane.retry(|| lane.backend.put(key, content.clone(), WriteMode::Replace)).await
        }
        Err(failure) => Err(failure),
    }
}

struct StoreHandle {
    service: StoreService,
    sender: Option<CoreSender>,
}

impl StoreHandle {
    fn write(&self, key: &str, content: Vec<Bytes>, mode: WriteMode) -> StoreFuture<()> {
        self.service.background.spawn(&self.sender, "write", key, async move |lane, key| {
            let key = lane.full_key(&key)?;
            match (mode, lane.retry(|| lane.backend.put(&key, content.clone(), mode)).await) {
                (WriteMode::Create, Err(failure)) if failure.kind == ErrorKind::Unsupported => {
                    put_if_absent(&lane, &key, content).await
                }
                (_, result) => result,
            }
        })
    }

    fn read(&self, key: &str, selection: Selection, verifier: Option<Verifier>) -> StoreFuture<Bytes> {
        // Only what can be verified is cached: the chunks of segments, which never change.
        let cached = match (&self.service.disk_cache, &selection, &verifier) {
            (Some(cache), Selection::Range(range), Some(_)) => Some(cache.entry(key, range)),
            _ => None,
        };
        self.service.downloads.spawn(&self.sender, "read", key, async move |lane, key| {
            if let (Some(entry), Some(verify)) = (&cached, &verifier)
                && let Some(bytes) = entry.read().await.filter(|it| verify(it).is_ok())
            {
                return Ok(bytes);
            }
            let key = lane.full_key(&key)?;
            let bytes = lane.retry(|| lane.backend.get(&key, selection.clone())).await?;
            if let Some(verify) = verifier {
                verify(&bytes).map_err(|why| Failure::permanent(ErrorKind::Corrupt, why))?;
            }
            cached.into_iter().for_each(|entry| entry.write(bytes.clone()));
            Ok(bytes)
        })
    }
}

impl Store for StoreHandle {
    fn put(&self, key: &str, parts: Vec<Bytes>) -> StoreFuture<()> {
        self.write(key, parts, WriteMode::Replace)
    }

    fn create(&self, key: &str, bytes: Bytes) -> StoreFuture<()> {
        self.write(key, vec![bytes], WriteMode::Create)
    }

    fn upload(&self, key: &str) -> StoreFuture<Box<dyn Upload>> {
        let opening = self.service.background.spawn(&self.sender, "write", key, OpenUpload::start);
        let (key, sender) = (key.to_owned(), self.sender.clone());
        Box::pin(async move { Ok(Box::new(PartWriter::new(opening.await?, key, sender)) as Box<dyn Upload>) })
    }

    fn get(&self, key: &str, bytes_max: u64) -> StoreFuture<Bytes> {
        self.read(key, Selection::Whole { bytes_max }, None)
    }

    fn get_range(&self, key: &str, range: Range<u64>, verifier: Option<Verifier>) -> StoreFuture<Bytes> {
        // HTTP has no empty ranges.
        if range.start == range.end {
            return Box::pin(ready(Ok(Bytes::new())));
        }
        self.read(key, Selection::Range(range), verifier)
    }

    fn delete(&self, key: &str) -> StoreFuture<()> {
        self.service.background.spawn(&self.sender, "delete", key, async |lane, key| {
            let key = lane.full_key(&key)?;
            match lane.retry(|| lane.backend.delete(&key)).await {
                Err(failure) if failure.kind == ErrorKind::NotFound => Ok(()),
                result => result,
            }
        })
    }

    fn list(&self, prefix: &str, token: Option<String>) -> StoreFuture<Page> {
        self.service.background.spawn(&self.sender, "list", prefix, async move |lane, prefix| {
            let full_prefix = lane.full_prefix(&prefix)?;
            let Page { objects, next } =
                lane.retry(|| lane.backend.list(&full_prefix, token.clone())).await?;
            if next.is_some() && next == token {
                return Err(Failure::permanent(ErrorKind::Unavailable, "the store repeats a page"));
            }
            let relative = |object: Object| {
                Some(Object { key: format!("{prefix}{}", object.key.strip_prefix(&full_prefix)?), ..object })
            };
            Ok(Page { objects: objects.into_iter().filter_map(relative).collect(), next })
        })
    }
}

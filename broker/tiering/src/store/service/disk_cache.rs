//! Keeps downloaded chunks on a local disk, and evicts the least recently used. A cache that is slow, full or
//! corrupt only causes downloads. It starts empty, so nothing is synced. Unused chunks expire, because their
//! records may have been deleted.
#![allow(clippy::disallowed_methods, reason = "this runs on the transfer threads, which have no reactor")]

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io;
use std::ops::Range;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Once};
use std::time::{Duration, Instant};

use aws_lc_rs::digest::{SHA256, digest};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use crate::store::config::DiskCacheConfig;

/// Below the configured path, which may have other files.
const DIRECTORY: &str = "millstream-chunks";
/// The reads and writes in flight. Further ones bypass the cache.
const OPERATIONS_MAX: usize = 32;
const READ_TIMEOUT: Duration = Duration::from_secs(2);
const EXPIRY_INTERVAL_MIN: Duration = Duration::from_millis(100);
const EXPIRY_INTERVAL_MAX: Duration = Duration::from_secs(10);
const BLOCK_BYTES: u64 = 4096;

pub(super) struct DiskCache {
    dir: PathBuf,
    index: Mutex<Index>,
    operations: Arc<Semaphore>,
    clearing: Once,
    is_failing: AtomicBool,
}

/// The place of one range of an object, whether or not it is cached.
pub(super) struct Entry {
    cache: Arc<DiskCache>,
    name: String,
}

#[derive(Default)]
struct Index {
    /// The last use and the size of each file.
    files: BTreeMap<String, (u64, u64)>,
    by_use: BTreeMap<u64, (Instant, String)>,
    uses: u64,
    free_bytes: u64,
}

impl DiskCache {
    pub(super) fn start(config: &DiskCacheConfig, runtime: &Handle) -> Arc<Self> {
        let cache = Arc::new(Self {
            dir: config.path.join(DIRECTORY),
            index: Mutex::new(Index { free_bytes: config.bytes, ..Index::default() }),
            operations: Arc::new(Semaphore::new(OPERATIONS_MAX)),
            clearing: Once::new(),
            is_failing: AtomicBool::new(false),
        });
        runtime.spawn(cache.clone().maintain(config.retention));
        cache
    }

    pub(super) fn entry(self: &Arc<Self>, key: &str, range: &Range<u64>) -> Entry {
        let name = BASE64_URL_SAFE_NO_PAD.encode(digest(&SHA256, format!("{key} {range:?}").as_bytes()));
        Entry { cache: self.clone(), name }
    }

    async fn maintain(self: Arc<Self>, retention: Option<Duration>) {
        let cache = self.clone();
        _ = spawn_blocking(move || cache.clear_once()).await;
        let Some(retention) = retention else { return };
        loop {
            sleep(retention.clamp(EXPIRY_INTERVAL_MIN, EXPIRY_INTERVAL_MAX)).await;
            let expired = self.index().expire(Instant::now(), retention);
            if !expired.is_empty() {
                let cache = self.clone();
                _ = spawn_blocking(move || cache.delete(&expired)).await;
            }
        }
    }

    /// Deletes the chunks of earlier runs, or waits until that is done.
    fn clear_once(&self) {
        self.clearing.call_once(|| _ = fs::remove_dir_all(&self.dir));
    }

    fn delete(&self, names: &[String]) {
        names.iter().for_each(|name| _ = fs::remove_file(self.dir.join(name)));
    }

    fn store(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.clear_once();
        let (is_admitted, evicted) =
            self.index().admit(name, (bytes.len() as u64).next_multiple_of(BLOCK_BYTES));
        self.delete(&evicted);
        if !is_admitted {
            return Ok(());
        }
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&self.dir);
        let written = created.and_then(|()| fs::write(self.dir.join(name), bytes));
        // It may have been evicted meanwhile.
        if written.is_err() || !self.index().touch(name) {
            self.index().remove(name);
            _ = fs::remove_file(self.dir.join(name));
        }
        written
    }

    fn index(&self) -> MutexGuard<'_, Index> {
        self.index.lock().expect("a panic ends the process")
    }
}

impl Entry {
    /// The bytes may be incomplete or corrupt.
    pub(super) async fn read(&self) -> Option<Bytes> {
        let is_cached = self.cache.index().touch(&self.name);
        let permit = self.cache.operations.clone().try_acquire_owned().ok().filter(|_| is_cached)?;
        let path = self.cache.dir.join(&self.name);
        let reading = spawn_blocking(move || (fs::read(path), permit).0);
        Some(timeout(READ_TIMEOUT, reading).await.ok()?.ok()?.ok()?.into())
    }

    /// Does not wait for the write.
    pub(super) fn write(self, bytes: Bytes) {
        let Ok(permit) = self.cache.operations.clone().try_acquire_owned() else { return };
        spawn_blocking(move || {
            let (stored, cache) = (self.cache.store(&self.name, &bytes), &self.cache);
            if let (false, Err(error)) = (cache.is_failing.swap(stored.is_err(), Ordering::Relaxed), stored) {
                tracing::warn!(path = %cache.dir.display(), %error, "cannot write to the chunk cache");
            }
            drop(permit);
        });
    }
}

impl Index {
    /// Returns whether the file fits, and the files to delete for it.
    fn admit(&mut self, name: &str, bytes: u64) -> (bool, Vec<String>) {
        self.remove(name);
        let mut evicted = Vec::new();
        while self.free_bytes < bytes {
            let Some((_, (_, oldest))) = self.by_use.pop_first() else { return (false, evicted) };
            self.remove(&oldest);
            evicted.push(oldest);
        }
        self.free_bytes -= bytes;
        self.files.insert(name.to_owned(), (0, bytes));
        (self.touch(name), evicted)
    }

    /// Returns the files to delete.
    fn expire(&mut self, now: Instant, retention: Duration) -> Vec<String> {
        let unused = self.by_use.values().take_while(|(used, _)| now.duration_since(*used) >= retention);
        let expired: Vec<_> = unused.map(|(_, name)| name.clone()).collect();
        expired.iter().for_each(|name| self.remove(name));
        expired
    }

    /// Returns whether the file is known.
    fn touch(&mut self, name: &str) -> bool {
        let Some((last_use, _)) = self.files.get_mut(name) else { return false };
        self.uses += 1;
        self.by_use.remove(&std::mem::replace(last_use, self.uses));
        self.by_use.insert(self.uses, (Instant::now(), name.to_owned()));
        assert_eq!(self.by_use.len(), self.files.len(), "each file has one last use");
        true
    }

    fn remove(&mut self, name: &str) {
        if let Some((last_use, bytes)) = self.files.remove(name) {
            self.by_use.remove(&last_use);
            self.free_bytes += bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use test_support::polling::wait_until;
    use test_support::test_dir::TestDir;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);

    #[test]
    fn chunks_leave_the_disk_without_any_further_read() {
        let dir = TestDir::new("store-cache-expiry");
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_time().build().unwrap();
        let start = |retention| {
            DiskCache::start(
                &DiskCacheConfig { path: dir.path().to_owned(), bytes: 4096, retention },
                runtime.handle(),
            )
        };
        let file = dir.join(DIRECTORY).join("chunk");
        start(None).store("chunk", b"old").unwrap();
        assert!(file.exists());
        let cache = start(Some(Duration::ZERO));
        wait_until(TIMEOUT, "the earlier run's chunk is deleted", || !file.exists());
        cache.store("chunk", b"new").unwrap();
        wait_until(TIMEOUT, "the chunk expires", || !file.exists());
    }

    #[test]
    fn a_chunk_stays_for_the_retention_and_then_frees_its_space() {
        let (mut index, before) = (Index { free_bytes: 9, ..Index::default() }, Instant::now());
        index.admit("chunk", 4);
        assert!(index.expire(before + TIMEOUT / 2, TIMEOUT).is_empty());
        assert_eq!(index.expire(Instant::now() + TIMEOUT, TIMEOUT), ["chunk"]);
        assert_eq!(index.free_bytes, 9);
    }
}

//! The directory store: one file for each object, on a local or network file system.
//!
//! An object is written in the staging directory, fsynced, and then renamed or linked to its key.
#![allow(clippy::disallowed_methods, reason = "this runs on the transfer threads, which have no reactor")]

mod files;
mod listing;
mod root;

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use rustix::io::Errno;
use tokio::sync::Semaphore;

use super::backend::{Attempt, Backend, Failure, Part, Selection, WriteMode};
use super::{ErrorKind, Page};
use files::{create_dirs, if_present, sync_dir, write_durably};
use root::Root;

pub(super) struct Directory {
    root: Arc<Root>,
    threads: Arc<Semaphore>,
}

impl Directory {
    pub(super) fn new(root: &Path, is_default: bool, state_dir: Option<&Path>) -> Self {
        let root = Arc::new(Root::new(root, is_default, state_dir));
        Self { root, threads: Arc::new(Semaphore::new(THREADS_MAX)) }
    }

    /// The same store, whose operations do not wait behind this one's.
    pub(super) fn with_own_queue(&self) -> Self {
        Self { root: self.root.clone(), threads: Arc::new(Semaphore::new(THREADS_MAX)) }
    }

    /// Runs blocking work, which receives `name`. The work keeps its permit after a timeout, so that a file
    /// system that hangs accumulates neither threads nor buffers.
    async fn run<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce(&Root, &str) -> Attempt<T> + Send + 'static,
    ) -> Attempt<T> {
        let permit = self.threads.clone().acquire_owned().await;
        let (root, name) = (self.root.clone(), name.to_owned());
        let task = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            let result = work(&root, &name);
            // Order: afterwards, because what the work did not find may have just been unmounted.
            root.check_mounted().and(result)
        });
        task.await.map_err(io::Error::other)?
    }
}

#[async_trait]
impl Backend for Directory {
    async fn put(&self, key: &str, content: Vec<Bytes>, mode: WriteMode) -> Attempt<()> {
        let write = move |root: &Root, key: &str| {
            let staged = root.staged(&root.stage()?);
            let written = write_durably(&staged, 0, &content).map_err(Failure::from);
            let published = written.and_then(|()| publish(root.path(), &staged, key, mode));
            let _ = fs::remove_file(staged);
            published
        };
        self.run(key, write).await
    }

    async fn get(&self, key: &str, selection: Selection) -> Attempt<Bytes> {
        self.run(key, |root, key| read(&root.path().join(key), selection)).await
    }

    async fn delete(&self, key: &str) -> Attempt<()> {
        self.run(key, |root, key| Ok(remove(root.path(), key)?)).await
    }

    async fn list(&self, prefix: &str, token: Option<String>) -> Attempt<Page> {
        self.run(prefix, |root, prefix| Ok(listing::page(root.path(), prefix, token, PAGE_OBJECTS_MAX)?))
            .await
    }

    async fn start_upload(&self, key: &str) -> Attempt<String> {
        self.run(key, |root, _| root.stage()).await
    }

    async fn put_part(&self, _key: &str, id: &str, part: Part) -> Attempt<String> {
        self.run(id, move |root, id| Ok(write_durably(&root.staged(id), part.position, &part.content)?))
            .await?;
        Ok(String::new())
    }

    async fn complete_upload(&self, key: &str, id: &str, _tags: Vec<String>) -> Attempt<()> {
        let staged = self.root.staged(id);
        self.run(key, move |root, key| publish(root.path(), &staged, key, WriteMode::Replace)).await
    }

    async fn abort_upload(&self, _key: &str, id: &str) -> Attempt<()> {
        self.run(id, |root, id| Ok(fs::remove_file(root.staged(id))?)).await
    }
}

/// Gives a staged file its key, durably.
fn publish(root: &Path, staged: &Path, key: &str, mode: WriteMode) -> Attempt<()> {
    let path = root.join(key);
    create_dirs(path.parent().unwrap_or(root))?;
    let named = match mode {
        WriteMode::Replace => fs::rename(staged, &path),
        // NFS has no RENAME_NOREPLACE.
        WriteMode::Create => fs::hard_link(staged, &path),
    };
    named.map_err(|error| match (mode, Errno::from_io_error(&error)) {
        (_, Some(Errno::EXIST)) => Failure::permanent(ErrorKind::AlreadyExists, "the object exists"),
        (WriteMode::Create, Some(Errno::PERM | Errno::OPNOTSUPP | Errno::NOSYS)) => {
            Failure::permanent(ErrorKind::Unsupported, "the file system has no hard links")
        }
        _ => error.into(),
    })?;
    // All of them, because another writer may have created one and not yet fsynced its parent.
    Ok(Path::new(key).ancestors().skip(1).try_for_each(|dir| sync_dir(&root.join(dir)))?)
}

fn read(path: &Path, selection: Selection) -> Attempt<Bytes> {
    let not_found = || Failure::permanent(ErrorKind::NotFound, "the object does not exist");
    let mut file = if_present(File::open(path))?.ok_or_else(not_found)?;
    let metadata = file.metadata()?;
    if !metadata.is_file() {
        return Err(not_found());
    }
    let (range, mut buffer) = selection.prepare(metadata.len())?;
    let bytes = range.end - range.start;
    file.seek(SeekFrom::Start(range.start))?;
    if file.take(bytes).read_to_end(&mut buffer)? as u64 != bytes {
        return Err(Failure::permanent(ErrorKind::Corrupt, "the file was truncated during the read"));
    }
    Ok(buffer.into())
}

/// Removes an object, and the directories that become empty.
fn remove(root: &Path, key: &str) -> io::Result<()> {
    if_present(fs::remove_file(root.join(key)))?;
    let mut dirs = Path::new(key).ancestors().skip(1).map(|dir| root.join(dir));
    let remaining = dirs.find(|dir| dir == root || fs::remove_dir(dir).is_err());
    if_present(sync_dir(remaining.as_deref().unwrap_or(root))).map(drop)
}

/// Large, because each page reads the directory in which it starts again.
const PAGE_OBJECTS_MAX: usize = 10_000;
const THREADS_MAX: usize = 8;

#[cfg(test)]
mod tests;

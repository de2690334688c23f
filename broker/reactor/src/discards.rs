//! Frees the blocks of large deleted files in small steps, where the filesystem discards them at once. A
//! device may do nothing else during a discard, for a millisecond per MiB, so every commit would wait for it.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use crate::pool::ThreadPool;
use crate::sys;

const STEP_BYTES: u64 = 1 << 20;
/// The pause after a step, as a multiple of the step's duration.
const PAUSE_FACTOR: u32 = 3;
/// Each waiting file takes a descriptor. Further ones are freed at once.
const WAITING_MAX: usize = 32;
/// What is left of a file this long after its deletion is freed at once.
const DELAY_MAX: Duration = Duration::from_secs(30);
/// How long after its deletion to wait for a file's readers. After that, the last of them frees it.
const READERS_TIMEOUT: Duration = Duration::from_millis(500);
const READERS_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// With less free space than this, it is needed too urgently.
const FREE_BYTES_MIN: u64 = 2 << 30;

pub(crate) struct Discards {
    thread: ThreadPool,
}

impl Discards {
    pub(crate) fn new(cpus: Vec<usize>) -> Arc<Self> {
        Arc::new(Self { thread: ThreadPool::new("discard", 1, cpus) })
    }

    pub(crate) fn thread(&self) -> &ThreadPool {
        &self.thread
    }

    /// Calls `unlink`, which removes or replaces `path`, while an open descriptor keeps the file's blocks.
    pub(crate) fn defer(&self, path: &Path, unlink: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let is_large = fs::symlink_metadata(path).is_ok_and(|it| it.is_file() && it.len() > 2 * STEP_BYTES);
        let may_wait = is_large && self.thread.load().1 < WAITING_MAX;
        let file =
            may_wait.then(|| OpenOptions::new().write(true).open(path).ok()).flatten().filter(has_space);
        unlink()?;
        if let Some((file, dir)) = file.zip(path.parent().map(Path::to_owned)) {
            let deleted = Instant::now();
            let may_continue = move |file: &File| deleted.elapsed() < DELAY_MAX && has_space(file);
            // After an error, closing the file frees the rest.
            self.thread.spawn(Box::new(move || _ = shrink(&file, &dir, deleted, may_continue)));
        }
        Ok(())
    }
}

fn has_space(file: &File) -> bool {
    rustix::fs::fstatvfs(file).is_ok_and(|it| it.f_bavail * it.f_frsize >= FREE_BYTES_MIN)
}

/// Truncates a file that was deleted from `dir`, unless a backup or a consumer can still read it.
fn shrink(file: &File, dir: &Path, deleted: Instant, may_continue: impl Fn(&File) -> bool) -> io::Result<()> {
    let metadata = file.metadata()?;
    if metadata.nlink() > 0 {
        return Ok(());
    }
    // Order: a power loss must not bring back the name with a part of the file.
    File::open(dir)?.sync_all()?;
    while !sys::is_only_opener(file) {
        if deleted.elapsed() >= READERS_TIMEOUT {
            return Ok(());
        }
        thread::sleep(READERS_POLL_INTERVAL);
    }
    for step in (0..metadata.len().div_ceil(STEP_BYTES)).rev().take_while(|_| may_continue(file)) {
        let started = Instant::now();
        file.set_len(step * STEP_BYTES)?;
        thread::sleep((started.elapsed() * PAUSE_FACTOR).min(DELAY_MAX.saturating_sub(deleted.elapsed())));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use test_support::test_dir::TestDir;

    use super::*;

    /// Deletes a file of three steps while the result of `keep` lives. Returns each length that it has had.
    fn lengths<T>(keep: impl FnOnce(&Path) -> T) -> Vec<u64> {
        let (dir, lengths) = (TestDir::new("discards"), RefCell::new(Vec::new()));
        let path = dir.path().join("segment");
        let file = File::create(&path).unwrap();
        file.set_len(3 * STEP_BYTES).unwrap();
        let _kept = keep(&path);
        fs::remove_file(path).unwrap();
        let observe = |file: &File| {
            lengths.borrow_mut().push(file.metadata().unwrap().len() / STEP_BYTES);
            true
        };
        shrink(&file, dir.path(), Instant::now() - READERS_TIMEOUT, observe).unwrap();
        observe(&file);
        lengths.into_inner()
    }

    #[test]
    fn a_file_shrinks_in_steps_only_if_nobody_can_read_it() {
        assert_eq!(lengths(|_| ()), [3, 2, 1, 0]);
        assert_eq!(lengths(|path| File::open(path).unwrap()), [3]);
        assert_eq!(lengths(|path| fs::hard_link(path, path.with_extension("backup")).unwrap()), [3]);
    }
}

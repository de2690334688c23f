//! Makes many files of a data directory durable at once, on one thread for all cores.
//!
//! XFS and ext4 commit their journals in order. So once the files' data has reached the device, a change of
//! our own and its fsync make all their metadata durable too, and no other file is written or has its errors
//! reported. ext4 without a journal has only `syncfs`.

use std::cell::Cell;
use std::fs::{self, File};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use rustix::fs::{Timespec, Timestamps, UTIME_NOW, futimens, syncfs};
use storage::disk::SyncTarget;
use storage::format::META_PROPERTIES;
use storage::lease::Lease;

use crate::dir_ops::DirOps;
use crate::file_system::SharedSync;
use crate::mailbox::Mailbox;
use crate::pool::{Priority, ThreadPool};
use crate::{fsyncs, procfs, sys};

/// Keeps a job short enough to let others run, and not to count as a hang on a slow disk.
const TARGETS_PER_JOB: usize = 64;
/// A device writes about this much in the time of one fsync.
const DIRTY_BYTES_PER_FSYNC: u64 = 128 << 10;

pub(crate) struct Syncer {
    method: Option<SharedSync>,
    thread: ThreadPool,
    /// The number of targets in all cores' requests.
    targets: AtomicUsize,
    /// A file's write-back has failed. Only the descriptors that were open by then report that again.
    has_taken_error: AtomicBool,
}

impl Syncer {
    pub(crate) fn new(method: Option<SharedSync>, cpus: Vec<usize>) -> Arc<Self> {
        let (thread, (targets, has_taken_error)) = (ThreadPool::new("syncfs", 1, cpus), Default::default());
        Arc::new(Self { method, thread, targets, has_taken_error })
    }

    pub(crate) fn thread(&self) -> &ThreadPool {
        &self.thread
    }

    /// An unconditional `syncfs` does not count: after a restore, it may have gigabytes to write.
    pub(crate) fn longest_running(&self) -> Duration {
        if self.method == Some(SharedSync::Syncfs) { Duration::ZERO } else { self.thread.longest_running() }
    }

    /// Fsyncs a target that no shared sync has covered. It adds the duration of each fsync to `durations`.
    pub(crate) fn sync_singly(
        &self,
        ops: &DirOps,
        target: &SyncTarget,
        durations: &mut Vec<Duration>,
    ) -> io::Result<()> {
        let mut sync = |path: &str| {
            let (start, outcome) = (Instant::now(), ops.sync(path));
            durations.push(start.elapsed());
            outcome
        };
        // Without a journal, a directory's fsync does not write its files' inodes, and `fsck` removes a name
        // that has none. A new segment and a lease are empty, so nothing else has fsynced them.
        if let SyncTarget::Directory(dir) = target
            && !dir.is_empty()
            && matches!(self.method, Some(SharedSync::Syncfs | SharedSync::SyncfsIfCheap))
        {
            let is_needed = |name: &str| name.ends_with(".log") || Lease::parse(name).is_some();
            for entry in ops.list(dir)?.iter().filter(|it| it.bytes == 0 && is_needed(&it.name)) {
                match sync(&format!("{dir}/{}", entry.name)) {
                    // Another task has renamed or removed it.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    synced => synced?,
                }
            }
        }
        sync(path_of(target))
    }

    /// Writes the targets' data to the device. Even a direct write can end up in the page cache: on XFS, if it
    /// races with a backup's read or changes part of a shared block.
    fn write_back(&self, ops: &DirOps, targets: &[SyncTarget], is_buffered: bool) -> Vec<io::Result<()>> {
        // Each pass opens the files again, so that a job needs only one descriptor.
        let run = |target: &SyncTarget, work: fn(&File) -> io::Result<()>| {
            let file = ops.open_on_device(path_of(target)).ok_or_else(declined)?;
            match matches!(target, SyncTarget::File(_)).then(|| work(&file)) {
                // A sandbox may refuse the call.
                Some(Err(it)) if matches!(it.raw_os_error(), Some(libc::EPERM | libc::ENOSYS)) => {
                    Err(declined())
                }
                Some(Err(error)) => {
                    self.has_taken_error.store(true, Ordering::SeqCst);
                    Err(error)
                }
                Some(Ok(())) | None => Ok(()),
            }
        };
        let start = |target| if is_buffered { run(target, sys::start_write_back) } else { Ok(()) };
        let started: Vec<_> = targets.iter().map(start).collect();
        targets
            .iter()
            .zip(started)
            .map(|(target, it)| it.and_then(|()| run(target, sys::write_back)))
            .collect()
    }
}

/// One core's request. Until it is dropped, its targets count towards what a `syncfs` saves.
pub(crate) struct Request<'a> {
    syncer: &'a Arc<Syncer>,
    /// The directory's threads, which write the files back.
    files: &'a ThreadPool,
    priority: Priority,
    mailbox: &'a Arc<Mailbox>,
    ops: &'a DirOps,
    targets: Arc<[SyncTarget]>,
}

impl<'a> Request<'a> {
    pub(crate) fn new(
        syncer: &'a Arc<Syncer>,
        files: &'a ThreadPool,
        priority: Priority,
        mailbox: &'a Arc<Mailbox>,
        ops: &'a DirOps,
        targets: Arc<[SyncTarget]>,
    ) -> Self {
        syncer.targets.fetch_add(targets.len(), Ordering::Relaxed);
        Self { syncer, files, priority, mailbox, ops, targets }
    }

    /// Returns a result for each target, which is [`declined`] if it needs an fsync of its own. `is_buffered`
    /// says that the files are expected to have dirty pages.
    pub(crate) async fn sync(&self, is_buffered: bool) -> Vec<io::Result<()>> {
        let Some(method) = self.method().await else {
            return self.targets.iter().map(|_| Err(declined())).collect();
        };
        let mut results = Vec::with_capacity(self.targets.len());
        while results.len() < self.targets.len() {
            let (syncer, ops, targets) = (self.syncer.clone(), self.ops.clone(), self.targets.clone());
            let range = results.len()..targets.len().min(results.len() + TARGETS_PER_JOB);
            results.extend(
                self.files
                    .run_with(self.priority, self.mailbox, move || {
                        syncer.write_back(&ops, &targets[range], is_buffered)
                    })
                    .await,
            );
        }
        let outcome = match self.commit(method).await {
            Ok(()) if self.syncer.has_taken_error.load(Ordering::SeqCst) => Err(libc::EOPNOTSUPP),
            outcome => outcome.map_err(|error| error.raw_os_error().unwrap_or(libc::EIO)),
        };
        results.into_iter().map(|it| it.and(outcome.map_err(io::Error::from_raw_os_error))).collect()
    }

    async fn method(&self) -> Option<SharedSync> {
        let syncer = self.syncer;
        if syncer.method != Some(SharedSync::SyncfsIfCheap) {
            return syncer.method;
        }
        let meminfo = self
            .files
            .run_with(self.priority, self.mailbox, || fs::read_to_string("/proc/meminfo"))
            .await
            .ok()?;
        syncer.method.filter(|_| is_syncfs_cheap(&meminfo, syncer.targets.load(Ordering::Relaxed)))
    }

    /// Makes everything durable that has reached the device.
    async fn commit(&self, method: SharedSync) -> io::Result<()> {
        let (ops, requested) = (self.ops.clone(), Instant::now());
        let committing = self.syncer.thread.run(self.mailbox, move || {
            let mut durations = Vec::new();
            (commit(&ops, method, requested, &mut durations), durations)
        });
        let (outcome, durations) = committing.await;
        durations.into_iter().for_each(fsyncs::record);
        outcome
    }
}

impl Drop for Request<'_> {
    fn drop(&mut self) {
        self.syncer.targets.fetch_sub(self.targets.len(), Ordering::Relaxed);
    }
}

pub(crate) fn declined() -> io::Error {
    io::Error::from_raw_os_error(libc::EOPNOTSUPP)
}

pub(crate) fn is_declined(result: &io::Result<()>) -> bool {
    result.as_ref().is_err_and(|error| error.raw_os_error() == Some(libc::EOPNOTSUPP))
}

fn path_of(target: &SyncTarget) -> &str {
    let (SyncTarget::Directory(path) | SyncTarget::File(path)) = target;
    path
}

/// The kernel reports dirty data only for all filesystems together.
fn is_syncfs_cheap(meminfo: &str, saved_fsyncs: usize) -> bool {
    let dirty: Option<u64> = ["Dirty:", "Writeback:"].into_iter().map(|it| procfs::number(meminfo, it)).sum();
    dirty.is_some_and(|it| it <= saved_fsyncs as u64 * DIRTY_BYTES_PER_FSYNC)
}

/// The last attempt of a thread.
#[derive(Clone, Copy)]
enum Attempt {
    Succeeded { start: Instant },
    Failed { end: Instant, errno: i32 },
}

thread_local!(static LAST_ATTEMPT: Cell<Option<Attempt>> = const { Cell::new(None) });

/// Call it on the directory's own thread. It adds the duration of each fsync that it makes to `durations`.
fn commit(
    ops: &DirOps,
    method: SharedSync,
    requested: Instant,
    durations: &mut Vec<Duration>,
) -> io::Result<()> {
    let open = |path| ops.open_on_device(path).ok_or_else(declined);
    let (dir, file) = (open("")?, open(META_PROPERTIES)?);
    let mut timed = |sync: &dyn Fn() -> io::Result<()>| {
        let (start, outcome) = (Instant::now(), sync());
        durations.push(start.elapsed());
        outcome
    };
    serve(requested, || {
        if method != SharedSync::Journal {
            return sync_with(timed(&|| Ok(syncfs(&file)?)), || timed(&|| file.sync_all()));
        }
        // This is journaled even with `lazytime`, and needs neither free space nor ownership.
        let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
        futimens(&dir, &Timestamps { last_access: now, last_modification: now }).map_err(|_| declined())?;
        // Only a directory's fsync is a full commit with ext4's `fast_commit`. Only a file's is certain to flush
        // the data's device, which need not be the journal's.
        timed(&|| dir.sync_all())?;
        timed(&|| file.sync_all())
    })
}

/// `syncfs` reports the write-back error of any program's file, however old, so its failure only means that
/// each log has to fsync its own. That loses no error: the kernel tracks a file's errors apart from its
/// filesystem's, and a log keeps the descriptor that it wrote through until the data is synced.
fn sync_with(synced: io::Result<()>, fsync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    // XFS flushes the device's cache in `syncfs` only if its journal has changes, but in every fsync.
    fsync()?;
    synced.map_err(|error| {
        tracing::warn!(
            %error,
            "a write to a data directory's filesystem has failed, perhaps another program's; each log fsyncs \
             its own files until the next start"
        );
        declined()
    })
}

/// One attempt serves all requests that it covers. The kernel reports a failure only once, so that too goes
/// to all that waited, and later requests are refused.
fn serve(requested: Instant, attempt: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    match LAST_ATTEMPT.get() {
        Some(Attempt::Succeeded { start }) if requested < start => return Ok(()),
        Some(Attempt::Failed { end, errno }) if requested <= end => {
            return Err(io::Error::from_raw_os_error(errno));
        }
        Some(Attempt::Failed { .. }) => return Err(declined()),
        Some(Attempt::Succeeded { .. }) | None => {}
    }
    let (start, outcome) = (Instant::now(), attempt());
    LAST_ATTEMPT.set(Some(match &outcome {
        Ok(()) => Attempt::Succeeded { start },
        Err(error) => {
            Attempt::Failed { end: Instant::now(), errno: error.raw_os_error().unwrap_or(libc::EIO) }
        }
    }));
    outcome
}

#[cfg(test)]
mod tests {
    use test_support::test_dir::TestDir;

    use super::*;

    #[test]
    fn waiting_requests_share_an_attempt_and_its_failure() {
        let (earlier, later) =
            (Instant::now() - Duration::from_secs(1), Instant::now() + Duration::from_secs(60));
        let errno = |outcome: io::Result<()>| outcome.unwrap_err().raw_os_error();
        serve(earlier, || Ok(())).unwrap();
        serve(earlier, || panic!("the first attempt covers this request")).unwrap();
        assert_eq!(errno(serve(later, || Err(io::Error::from_raw_os_error(libc::EIO)))), Some(libc::EIO));
        assert_eq!(errno(serve(earlier, || Ok(()))), Some(libc::EIO));
        assert_eq!(serve(later, || Ok(())).unwrap_err().kind(), io::ErrorKind::Unsupported);
    }

    #[test]
    fn only_the_fsync_of_our_own_file_reports_a_failed_device() {
        let fail = || Err(io::Error::from_raw_os_error(libc::EIO));
        let errno = |outcome: io::Result<()>| outcome.unwrap_err().raw_os_error();
        assert_eq!(errno(sync_with(fail(), fail)), Some(libc::EIO));
        assert_eq!(errno(sync_with(Ok(()), fail)), Some(libc::EIO));
        let requested = Instant::now();
        assert_eq!(errno(serve(requested, || sync_with(fail(), || Ok(())))), Some(libc::EOPNOTSUPP));
        assert_eq!(errno(serve(requested, || Ok(()))), Some(libc::EOPNOTSUPP), "another core has waited too");
    }

    #[test]
    fn a_journal_commit_changes_the_directory_and_counts_its_fsyncs_once() {
        let dir = TestDir::new("journal");
        fs::write(dir.path().join(META_PROPERTIES), "").unwrap();
        File::open(dir.path()).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        let (requested, ops, mut durations) = (Instant::now(), DirOps::new(dir.path().into()), Vec::new());
        (0..64).for_each(|_| commit(&ops, SharedSync::Journal, requested, &mut durations).unwrap());
        assert_eq!(durations.len(), 2);
        assert_ne!(fs::metadata(dir.path()).unwrap().modified().unwrap(), std::time::UNIX_EPOCH);
    }

    #[test]
    fn a_target_on_another_filesystem_is_declined() {
        let dir = TestDir::new("spanning");
        fs::write(dir.path().join("here"), "a").unwrap();
        std::os::unix::fs::symlink("/proc/version", dir.path().join("elsewhere")).unwrap();
        let targets = ["here", "elsewhere", "missing"].map(|it| SyncTarget::File(it.into()));
        let results =
            Syncer::new(None, Vec::new()).write_back(&DirOps::new(dir.path().into()), &targets, true);
        assert!(results[0].is_ok() && results[1..].iter().all(is_declined), "{results:?}");
    }

    #[test]
    fn without_a_journal_a_new_segment_and_the_lease_are_fsynced_with_their_directory() {
        let dir = TestDir::new("inodes");
        fs::create_dir(dir.path().join("a-0")).unwrap();
        for (name, content) in
            [("0.log", "a"), ("0.index", ""), ("1.log", ""), ("millstream-lease-0badcafe-1", "")]
        {
            fs::write(dir.path().join("a-0").join(name), content).unwrap();
        }
        let (ops, target) = (DirOps::new(dir.path().into()), SyncTarget::Directory("a-0".into()));
        let fsyncs = [SharedSync::Journal, SharedSync::Syncfs, SharedSync::SyncfsIfCheap].map(|method| {
            let mut durations = Vec::new();
            Syncer::new(Some(method), Vec::new()).sync_singly(&ops, &target, &mut durations).unwrap();
            durations.len()
        });
        assert_eq!(fsyncs, [1, 3, 3]);
    }

    #[test]
    fn syncfs_must_save_more_than_the_dirty_data_costs() {
        let meminfo = "Cached: 9 kB\nDirty:     65000 kB\nWriteback:   536 kB\nWritebackTmp: 7 kB\n";
        assert_eq!([511, 512].map(|fsyncs| is_syncfs_cheap(meminfo, fsyncs)), [false, true]);
        assert!(!is_syncfs_cheap("", 512));
    }
}

//! Syncs a data directory's filesystem, on one thread for all cores.

use std::cell::Cell;
use std::io;
use std::time::Instant;

use crate::dir_ops::DirOps;

/// The last attempt of a thread.
#[derive(Clone, Copy)]
enum Attempt {
    Succeeded { start: Instant },
    Failed { end: Instant, errno: i32 },
}

thread_local!(static LAST_ATTEMPT: Cell<Option<Attempt>> = const { Cell::new(None) });

/// Call it on the directory's own thread.
pub(crate) fn sync(ops: &DirOps, requested: Instant) -> io::Result<()> {
    let file = ops.file_for_sync().ok_or(io::ErrorKind::Unsupported)?;
    serve(requested, || sync_with(|| Ok(rustix::fs::syncfs(&file)?), || file.sync_all()))
}

/// `syncfs` reports the write-back error of any program's file, however old, so its failure only means that
/// each log has to fsync its own. That loses no error: the kernel tracks a file's errors apart from its
/// filesystem's, and a log keeps the descriptor that it wrote through until the data is synced.
fn sync_with(
    syncfs: impl FnOnce() -> io::Result<()>,
    fsync: impl FnOnce() -> io::Result<()>,
) -> io::Result<()> {
    let synced = syncfs();
    // XFS flushes the device's cache in `syncfs` only if its journal has changes, but in every fsync.
    fsync()?;
    synced.map_err(|error| {
        tracing::warn!(
            %error,
            "a write to a data directory's filesystem has failed, perhaps another program's; each log fsyncs \
             its own files until the next start"
        );
        io::Error::from_raw_os_error(libc::EOPNOTSUPP)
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
        Some(Attempt::Failed { .. }) => return Err(io::ErrorKind::Unsupported.into()),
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
    use std::time::Duration;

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
        assert_eq!(errno(sync_with(fail, fail)), Some(libc::EIO));
        assert_eq!(errno(sync_with(|| Ok(()), fail)), Some(libc::EIO));
        let requested = Instant::now();
        assert_eq!(errno(serve(requested, || sync_with(fail, || Ok(())))), Some(libc::EOPNOTSUPP));
        assert_eq!(errno(serve(requested, || Ok(()))), Some(libc::EOPNOTSUPP), "another core has waited too");
    }
}

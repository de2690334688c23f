//! Makes logs independent of a commit log's region, by writing and fsyncing their batches in their segments.

use std::rc::{Rc, Weak};

use futures_util::stream::{self, StreamExt};

use super::{CommitLog, Member};
use crate::Error;
use crate::disk::Disk;

/// Concurrent fsyncs share the filesystem's journal commit and the device's cache flush.
const SYNCS_IN_FLIGHT: usize = 32;
/// A sync of the filesystem also waits for other programs' data, so fewer logs do without.
const FILE_SYSTEM_SYNC_LOGS_MIN: usize = 256;

/// A log with batches in a region, and the end offset of its last batch there.
pub(super) type Participant = (Weak<dyn Member>, i64);

/// Takes the outcome of an fsync of what a log had written when this was created.
pub(crate) type SyncRecorder = Box<dyn FnOnce(&Result<(), Error>)>;

/// Fails if a log of this core may still need its frames. If other cores have frames in the region too,
/// `shared_logs` counts the logs of all, so that the number of fsyncs does not depend on that of the cores.
pub(super) async fn sync_back(
    commit_log: &CommitLog,
    logs: &[Participant],
    shared_logs: usize,
) -> Result<(), Error> {
    let (disk, all) = (&*commit_log.disk, &commit_log.members);
    let write_back = |member, offset| commit_log.write_back(member, offset);
    let total_logs = shared_logs.max(all.len());
    if total_logs >= FILE_SYSTEM_SYNC_LOGS_MIN {
        for_each(logs, commit_log.write_backs_max(), write_back).await?;
        sync_together(disk, logs, SYNCS_IN_FLIGHT * all.len() / total_logs).await;
    }
    for batch in logs.chunks(SYNCS_IN_FLIGHT) {
        for_each(batch, commit_log.write_backs_max(), write_back).await?;
        for_each(batch, SYNCS_IN_FLIGHT, Member::sync_back).await?;
    }
    if all.has_orphaned_frames() {
        return Err(Error::Fenced("a log was closed with records that only the commit log has".to_owned()));
    }
    Ok(())
}

/// A failure of the device fences the logs, because a later fsync may falsely succeed. After any other, each
/// log fsyncs its own file. So it does if at most `files_max` need that.
async fn sync_together(disk: &dyn Disk, logs: &[Participant], files_max: usize) {
    let recorders: Vec<_> =
        logs.iter().filter_map(|(log, offset)| log.upgrade()?.sync_recorder(*offset)).collect();
    if recorders.len() <= files_max {
        return;
    }
    let outcome = disk.sync_file_system().await.map_err(|error| Error::io("syncfs", error));
    if outcome.as_ref().err().is_none_or(Error::is_media_error) {
        recorders.into_iter().for_each(|record| record(&outcome));
    }
}

/// Runs `work` to completion for every member. Fails if it failed for a log that still needs the commit log.
async fn for_each<F: Future<Output = Result<(), Error>>>(
    members: &[Participant],
    in_flight: usize,
    work: impl Fn(Rc<dyn Member>, i64) -> F + Copy,
) -> Result<(), Error> {
    let members = members.iter().filter_map(|(member, offset)| Some((member.upgrade()?, *offset)));
    let run = |(member, offset): (Rc<dyn Member>, i64)| async move {
        let outcome = work(Rc::clone(&member), offset).await;
        if member.needs_commit_log() { outcome } else { Ok(()) }
    };
    let results = stream::iter(members).map(run).buffer_unordered(in_flight);
    results.fold(Ok(()), |first: Result<(), Error>, next| async { first.and(next) }).await
}

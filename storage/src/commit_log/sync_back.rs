//! Makes logs independent of a commit log's region, by writing and fsyncing their batches in their segments.

use std::io;
use std::rc::{Rc, Weak};

use futures_util::stream::{self, StreamExt};

use super::{CommitLog, Member};
use crate::Error;
use crate::disk::{Disk, SHARED_SYNC_TARGETS_MIN};

/// Concurrent fsyncs share the filesystem's journal commit and the device's cache flush.
const SYNCS_IN_FLIGHT: usize = 32;

/// A log with batches in a region, and the end offset of its last batch there.
pub(super) type Participant = (Weak<dyn Member>, i64);

/// Takes the outcome of a shared sync of what a log had written when this was created.
pub(crate) type SyncRecorder = Box<dyn FnOnce(io::Result<()>)>;

/// Fails if a log of this core may still need its frames.
pub(super) async fn sync_back(commit_log: &CommitLog, logs: &[Participant]) -> Result<(), Error> {
    let write_back = |member, offset| commit_log.write_back(member, offset);
    for_each(logs, commit_log.write_backs_max(), write_back).await?;
    sync_together(&*commit_log.disk, logs).await;
    // Only what the shared sync did not cover is left.
    for_each(logs, SYNCS_IN_FLIGHT, Member::sync_back).await?;
    if commit_log.members.has_orphaned_frames() {
        return Err(Error::Fenced("a log was closed with records that only the commit log has".to_owned()));
    }
    Ok(())
}

async fn sync_together(disk: &dyn Disk, logs: &[Participant]) {
    let (paths, recorders): (Vec<_>, Vec<_>) =
        logs.iter().filter_map(|(log, offset)| log.upgrade()?.sync_recorder(*offset)).unzip();
    if paths.len() < SHARED_SYNC_TARGETS_MIN {
        return;
    }
    for (outcome, record) in disk.sync_together(paths).await.into_iter().zip(recorders) {
        record(outcome);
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

//! Logs one line for each truncation, loss or corruption that recovery found.

use std::path::Path;

use storage::commit_log::{EarlierFile, Loss};
use storage::log::Log;

/// Reports what is wrong with a commit log in `directory`. The logs report what they lack because of it.
pub(crate) fn report_commit_log(directory: &Path, file: &EarlierFile) {
    let path = directory.join(&file.name);
    let (path, places) = (path.display(), file.corruption.len());
    if let Some(error) = &file.error {
        tracing::error!(%path, %error, "the commit log cannot be read; the partitions that need it stay offline");
    }
    if let Some(first) = file.corruption.first() {
        let (position, found) = (first.position, &first.found);
        tracing::warn!(%path, position, found, places, "the commit log is corrupt; its intact frames are replayed");
    }
    if let Some(position) = file.torn {
        tracing::warn!(%path, position, "the commit log's last write was in flight when the last run ended");
    }
}

/// Call after the replay. Returns whether the last run may have ended with records in the write cache.
pub(crate) fn report_write_cache(log: &Log) -> bool {
    let may_have_lost = log.write_cache().may_have_lost();
    if may_have_lost {
        tracing::error!(partition = %log.dir(), first_offset = log.end_offset(), "acknowledged records may be lost: the replica used write.caching and was not closed cleanly");
    }
    may_have_lost
}

/// Call when `log` has failed to close. The next start cannot know where its write cache ended.
pub(crate) fn report_unflushed_cache(log: &Log) {
    let (first_offset, last_offset) = (log.durable_offset(), log.acknowledged_offset() - 1);
    if first_offset <= last_offset {
        tracing::error!(partition = %log.dir(), first_offset, last_offset, "acknowledged records may be lost: the write cache could not be flushed");
    }
}

/// Call after the commit logs were replayed into `log`. Returns whether records that a client may have read
/// are lost.
pub(crate) fn report(log: &Log, losses: &[Loss]) -> bool {
    for Loss { first_offset, last_offset, cause } in losses {
        let certainty = if last_offset.is_some() { "are given up" } else { "may be lost" };
        tracing::error!(partition = %log.dir(), first_offset, last_offset, "acknowledged records {certainty}: {cause}");
    }
    if let Some(error) = log.take_producer_corruption() {
        tracing::error!(partition = %log.dir(), %error, "a batch is corrupt; retries of earlier writes may be stored twice");
    }
    let mut may_have_lost_records = !losses.is_empty();
    for truncation in log.take_truncations() {
        let (partition, path, position, bytes) =
            (log.dir(), &truncation.path, truncation.position, truncation.bytes);
        let (first_offset, last_offset, reason, found) =
            (truncation.first_offset, truncation.last_offset, truncation.reason, &truncation.found);
        if truncation.first_offset < log.end_offset() && truncation.last_offset < log.end_offset() {
            tracing::info!(%partition, first_offset, last_offset, path, position, bytes, found, "recovery truncated the log's tail; all of it was restored from a commit log");
        } else if truncation.may_be_loss() {
            may_have_lost_records = true;
            tracing::error!(%partition, first_offset, last_offset, path, position, bytes, found, "the log ends early; records may be lost: {reason}");
        } else {
            tracing::warn!(%partition, first_offset, path, position, bytes, found, "recovery truncated the log's tail: {reason}");
        }
    }
    may_have_lost_records
}

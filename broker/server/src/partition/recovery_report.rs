//! Logs one line for each truncation or gap that recovery found in a log.

use storage::log::Log;

/// Call after the commit logs were replayed into `log`. Returns whether records that a client may have read
/// are lost.
pub(crate) fn report(log: &Log) -> bool {
    let mut may_have_lost_records = false;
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

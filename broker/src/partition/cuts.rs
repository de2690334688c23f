//! Logs one line for each truncation or gap that recovery found in a log.

use storage::log::Log;

/// Call after the commit logs were replayed into `log`. Returns whether records that a client may have read
/// are lost.
pub(crate) fn tell(log: &Log) -> bool {
    let mut ends_early = false;
    for cut in log.take_cuts() {
        let (partition, path, position, bytes) = (log.dir(), &cut.path, cut.position, cut.bytes);
        let (first_offset, last_offset, reason, found) =
            (cut.first_offset, cut.last_offset, cut.reason, &cut.found);
        if cut.first_offset < log.end_offset() && cut.last_offset < log.end_offset() {
            tracing::info!(%partition, first_offset, last_offset, path, position, bytes, found, "recovery truncated the log's tail; all of it was restored from a commit log");
        } else if cut.may_be_loss() {
            ends_early = true;
            tracing::error!(%partition, first_offset, last_offset, path, position, bytes, found, "the log ends early; records may be lost: {reason}");
        } else {
            tracing::warn!(%partition, first_offset, path, position, bytes, found, "recovery truncated the log's tail: {reason}");
        }
    }
    ends_early
}

//! Logs failures of a log's background maintenance, which is retried.

use storage::log::Log;

/// Call after maintenance has run.
pub(crate) fn report(log: &Log) {
    for error in log.take_maintenance_errors() {
        tracing::warn!(partition = %log.dir(), %error, "failed to write an auxiliary file of the log; retrying every minute");
    }
}

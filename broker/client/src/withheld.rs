//! Finds out whether an open transaction withholds committed records from a `read_committed` consumer. Only
//! then is a result that ends at that transaction incomplete.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use protocol::records::control::{ControlRecord, only_record};
use protocol::records::legacy::entries;

/// How long to wait for withheld records: long enough for the transactions of a working application, but not
/// for those of a failed one.
pub const TRANSACTION_WAIT: Duration = Duration::from_secs(5);

/// The caller fetches from [`Self::next_offset`] with `read_uncommitted` until there is a result.
pub struct WithheldSearch {
    unread: Range<i64>,
    /// The producers whose transactions have not ended in what was read.
    open: BTreeSet<i64>,
}

impl WithheldSearch {
    /// `offsets` start at the last stable offset.
    pub fn new(offsets: Range<i64>) -> Self {
        Self { unread: offsets, open: BTreeSet::new() }
    }

    pub fn next_offset(&self) -> i64 {
        self.unread.start
    }

    /// Returns whether the offsets have a committed record, once that is known. An unreadable batch may.
    pub fn accept(&mut self, batches: &[u8], high_watermark: i64) -> Option<bool> {
        for entry in entries(batches) {
            let Ok(entry) = entry else { return Some(true) };
            let batch = entry.batch();
            if batch.is_control() {
                let is_abort = matches!(only_record(&batch), Some(Ok(ControlRecord::Abort { .. })));
                if self.open.remove(&batch.producer_id()) && !is_abort {
                    return Some(true);
                }
            } else if batch.base_offset() < self.unread.end {
                if !batch.is_transactional() {
                    return Some(true);
                }
                self.open.insert(batch.producer_id());
            }
            self.unread.start = batch.next_offset();
        }
        // One transaction is known to be open. The markers of others may follow.
        let is_decided =
            self.unread.start >= high_watermark || self.unread.is_empty() && self.open.len() <= 1;
        is_decided.then_some(false)
    }
}

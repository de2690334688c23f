//! When time ends an open segment.

use protocol::records::batch::NO_TIMESTAMP;

pub(crate) struct SegmentAge {
    /// The first batch's max timestamp, or -1 if there is none.
    first_timestamp: i64,
    created_ms: i64,
    is_expired: bool,
}

impl SegmentAge {
    pub(crate) fn new(now_ms: i64) -> Self {
        Self { first_timestamp: NO_TIMESTAMP, created_ms: now_ms, is_expired: false }
    }

    pub(crate) fn first_timestamp(&self) -> i64 {
        self.first_timestamp
    }

    pub(crate) fn set_first_timestamp(&mut self, timestamp: i64) {
        self.first_timestamp = timestamp;
    }

    pub(crate) fn created_ms(&self) -> i64 {
        self.created_ms
    }

    /// Makes the segment too old for any further batch.
    pub(crate) fn expire(&mut self) {
        self.is_expired = true;
    }

    /// Whether the segment is too old for a batch with `max_timestamp`.
    pub(crate) fn exceeds(&self, limit_ms: i64, max_timestamp: i64, now_ms: i64) -> bool {
        let age_ms = match self.first_timestamp {
            ..0 => now_ms.saturating_sub(self.created_ms),
            first => max_timestamp.saturating_sub(first),
        };
        age_ms > limit_ms || self.is_expired
    }
}

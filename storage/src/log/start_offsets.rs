//! Where a log starts, whether it is tiered, and how much of that its files reflect.

pub(super) struct StartOffsets {
    offset: i64,
    /// Equals `offset`, except that a tiered log's may be higher.
    local: i64,
    /// When the local log start offset last changed.
    moved_ms: i64,
    /// The log start offset is at least this after any crash.
    saved: i64,
    /// Maintenance has to save the log start offset.
    needs_save: bool,
    /// The saved log start offset is beyond the recovered segments.
    awaits_replay: bool,
    is_tiered: bool,
    /// How often `is_tiered` has changed, or local retention was cancelled.
    tiering_changes: u32,
    /// The marker file may not match `is_tiered`, or the log start offset that it relies on is not saved.
    is_marker_stale: bool,
}

impl StartOffsets {
    pub(super) fn at(offset: i64) -> Self {
        Self::stored(offset, offset, offset, false)
    }

    /// Files may contradict each other, so the offsets are put in order instead of being asserted.
    pub(super) fn stored(offset: i64, local: i64, end_offset: i64, has_marker: bool) -> Self {
        let offset = offset.min(end_offset);
        Self {
            offset,
            local: local.clamp(offset, end_offset),
            moved_ms: i64::MIN,
            saved: offset,
            needs_save: false,
            awaits_replay: false,
            is_tiered: has_marker,
            tiering_changes: 0,
            is_marker_stale: false,
        }
    }

    pub(super) fn offset(&self) -> i64 {
        self.offset
    }

    pub(super) fn local(&self) -> i64 {
        self.local
    }

    pub(super) fn moved_ms(&self) -> i64 {
        self.moved_ms
    }

    pub(super) fn advance(&mut self, offset: i64, durable_offset: i64) {
        assert!(offset > self.offset, "the log start offset {} must not fall to {offset}", self.offset);
        (self.offset, self.local) = (offset, self.local.max(offset));
        // A tiered log's segments do not imply its start.
        self.needs_save |= self.is_tiered;
        self.assert_order(durable_offset);
    }

    /// Stops at `durable_offset`, because a follower's next segment may start beyond it.
    pub(super) fn advance_local(&mut self, offset: i64, durable_offset: i64, now_ms: i64) {
        (self.local, self.moved_ms) = (offset.min(durable_offset).max(self.local), now_ms);
        self.assert_order(durable_offset);
    }

    /// Takes the offsets that the files have after a truncation.
    pub(super) fn reload(&mut self, stored: &Self, durable_offset: i64) {
        (self.offset, self.local) = (stored.offset, stored.local);
        self.is_marker_stale |= self.is_tiered || stored.is_tiered;
        self.assert_order(durable_offset);
    }

    /// Call once the log has been emptied, and its only file starts at the local log start offset.
    pub(super) fn restart(&mut self) {
        self.offset = self.local;
        self.mark_saved();
    }

    pub(super) fn saved(&self) -> i64 {
        self.saved
    }

    pub(super) fn needs_save(&self) -> bool {
        self.needs_save
    }

    pub(super) fn request_save(&mut self) {
        self.needs_save = self.saved < self.offset;
    }

    pub(super) fn record_saved(&mut self, offset: i64) {
        self.saved = offset;
        self.request_save();
    }

    /// Records that the log's files already reflect the current start offset.
    pub(super) fn mark_saved(&mut self) {
        self.record_saved(self.offset);
    }

    pub(super) fn awaits_replay(&self) -> bool {
        self.awaits_replay
    }

    pub(super) fn await_replay(&mut self) {
        self.awaits_replay = true;
    }

    pub(super) fn take_awaits_replay(&mut self) -> bool {
        std::mem::take(&mut self.awaits_replay)
    }

    pub(super) fn forget_saved(&mut self) {
        self.saved = 0;
    }

    pub(super) fn is_tiered(&self) -> bool {
        self.is_tiered
    }

    pub(super) fn set_tiered(&mut self, is_tiered: bool) {
        assert!(is_tiered || self.offset == self.local, "only a tiered log has remote records");
        if self.is_tiered != is_tiered {
            (self.is_tiered, self.is_marker_stale) = (is_tiered, true);
            self.cancel_local_retention();
        }
    }

    pub(super) fn tiering_changes(&self) -> u32 {
        self.tiering_changes
    }

    pub(super) fn cancel_local_retention(&mut self) {
        self.tiering_changes = self.tiering_changes.wrapping_add(1);
    }

    pub(super) fn is_marker_stale(&self) -> bool {
        self.is_marker_stale
    }

    /// Returns whether the caller has to save the marker. After a failure, call [`Self::invalidate_marker`].
    pub(super) fn take_stale_marker(&mut self) -> bool {
        std::mem::take(&mut self.is_marker_stale)
    }

    pub(super) fn invalidate_marker(&mut self) {
        self.is_marker_stale = true;
    }

    pub(super) fn record_marker_written(&mut self) {
        (self.is_tiered, self.is_marker_stale) = (true, false);
    }

    fn assert_order(&self, durable_offset: i64) {
        let offsets = [self.offset, self.local, durable_offset];
        assert!(offsets.is_sorted(), "the start, local start and durable offsets are {offsets:?}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contradicting_files_yield_ordered_offsets() {
        for (offset, local, expected) in [(2, 5, (2, 5)), (5, 2, (5, 5)), (12, 0, (9, 9)), (2, 12, (2, 9))] {
            let start = StartOffsets::stored(offset, local, 9, true);
            assert_eq!((start.offset(), start.local()), expected);
        }
    }

    #[test]
    #[should_panic(expected = "[7, 7, 6]")]
    fn the_start_cannot_pass_the_durable_offset() {
        StartOffsets::at(0).advance(7, 6);
    }
}

//! Where a log ends, and how much of it is durable. The batches in between are *pending*.

pub(super) struct EndOffsets {
    offset: i64,
    durable: i64,
    /// Followers have fetched batches up to this offset.
    replicated: i64,
    /// The end offset of the latest segment write, even if that has failed.
    last_write: i64,
}

impl EndOffsets {
    /// A log without pending batches.
    pub(super) fn at(offset: i64) -> Self {
        Self { offset, durable: offset, replicated: 0, last_write: offset }
    }

    pub(super) fn offset(&self) -> i64 {
        self.offset
    }

    pub(super) fn durable(&self) -> i64 {
        self.durable
    }

    pub(super) fn last_write(&self) -> i64 {
        self.last_write
    }

    pub(super) fn advance(&mut self, offset: i64) {
        assert!(offset >= self.offset, "an append must not lower the log end offset");
        self.offset = offset;
    }

    /// Returns the previous durable offset.
    pub(super) fn advance_durable(&mut self, offset: i64) -> i64 {
        assert!(self.durable < offset, "the durable offset must increase");
        assert!(offset <= self.offset, "the durable offset must not pass the log end");
        std::mem::replace(&mut self.durable, offset)
    }

    pub(super) fn record_write(&mut self, offset: i64) {
        assert!(offset <= self.offset, "a write must not pass the log end");
        self.last_write = offset;
    }

    /// `offset` comes from stored batches, whose offsets have no checksum.
    pub(super) fn record_replicated(&mut self, offset: i64) {
        self.replicated = self.replicated.max(offset.min(self.offset));
    }

    /// Whether a follower has fetched a pending batch.
    pub(super) fn is_pending_replicated(&self) -> bool {
        self.replicated > self.durable
    }

    /// Gives up the pending batches.
    pub(super) fn roll_back(&mut self) {
        (self.offset, self.replicated) = (self.durable, 0);
    }
}

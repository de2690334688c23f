//! The topic and broker settings that a log uses.

/// When an append counts as durable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durability {
    /// Once the device has it on stable storage (fsync or `RWF_DSYNC`).
    #[default]
    Synced,
    /// Once the write has completed. A power loss may lose anything not covered by [`crate::log::Log::sync`].
    Written,
}

/// The topic settings that a log uses, under Kafka's names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogConfig {
    pub segment_bytes: u32,
    pub segment_ms: i64,
    pub segment_jitter_ms: i64,
    pub segment_index_bytes: u32,
    pub index_interval_bytes: u32,
    /// `cleanup.policy` contains `compact`, so there may be offset gaps between batches.
    pub is_compacted: bool,
    pub durability: Durability,
    pub producer_expiry_ms: i64,
    /// How long the files of a deleted segment are kept with the `.deleted` suffix.
    pub file_delete_delay_ms: i64,
    /// Keep appended data in memory for readers, as far as the cache's capacity allows.
    pub keeps_tail: bool,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self {
            segment_bytes: 1 << 30,
            segment_ms: 7 * 24 * 3_600_000,
            segment_jitter_ms: 0,
            segment_index_bytes: 10 << 20,
            index_interval_bytes: 4096,
            is_compacted: false,
            durability: Durability::Synced,
            producer_expiry_ms: 24 * 3_600_000,
            file_delete_delay_ms: 60_000,
            keeps_tail: true,
        }
    }
}

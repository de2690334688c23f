//! What the users of a producer choose.

use std::ops::Range;
use std::time::Duration;

use protocol::records::compression::Codec;

pub const ALL_IN_SYNC_REPLICAS: i16 = -1;

/// Receives a batch's topic, partition, offsets and size.
type BatchObserver = fn(&str, i32, Range<i64>, usize);

#[derive(Clone, Copy, Debug)]
pub struct ProducerSettings {
    pub codec: Codec,
    pub acks: i16,
    /// Needs `acks=all`. Without it, a partition has one batch in flight, and a retry may repeat records.
    pub is_idempotent: bool,
    /// Before compression.
    pub batch_bytes: usize,
    /// How long a record is retried.
    pub delivery_timeout: Duration,
    /// Whether a refused record also fails the buffered records that follow it in its partition.
    pub stops_at_failure: bool,
    /// Whether to wait for a quota even beyond `delivery_timeout`.
    pub waits_for_quota: bool,
    pub on_acknowledged: Option<BatchObserver>,
}

impl Default for ProducerSettings {
    fn default() -> Self {
        Self {
            codec: Codec::None,
            acks: ALL_IN_SYNC_REPLICAS,
            is_idempotent: true,
            // Just below the default of `max.message.bytes`.
            batch_bytes: 1 << 20,
            delivery_timeout: Duration::from_secs(30),
            stops_at_failure: false,
            waits_for_quota: false,
            on_acknowledged: None,
        }
    }
}

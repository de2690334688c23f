//! Which topics may acknowledge records before their fsync, and how many.
//!
//! A broker that ignores the config is only slower, so unlike schema validation it needs no feature.

use settings::topic_settings::WRITE_CACHING;

use crate::metadata::Overrides;

/// Redpanda's defaults. `flush.ms` and `flush.messages` can only tighten them.
pub const AGE_MS_MAX: i64 = 100;
pub const BYTES_MAX: usize = 256 << 10;
/// More than [`BYTES_MAX`] holds without compression. A log skips this many offsets after a loss, so no later
/// version may lower it.
pub const RECORDS_MAX: i32 = 1 << 15;

/// Brokers act on the records of these topics in ways that cannot be undone.
const ALWAYS_SYNCED: [&str; 5] =
    ["__consumer_offsets", "__transaction_state", "__share_group_state", "__remote_log_metadata", "_schemas"];

/// Whether a topic with these overrides uses write caching. There is no broker-wide default.
pub fn is_enabled(topic: &str, overrides: &Overrides) -> bool {
    is_requested(overrides) && !ALWAYS_SYNCED.contains(&topic)
}

/// Fails with a message if the topic must not use the write caching that its overrides request.
pub(crate) fn check(topic: &str, overrides: &Overrides) -> Result<(), String> {
    if is_requested(overrides) && ALWAYS_SYNCED.contains(&topic) {
        return Err(format!("write.caching cannot be enabled for {topic}: internal topics always fsync."));
    }
    Ok(())
}

fn is_requested(overrides: &Overrides) -> bool {
    WRITE_CACHING.is_enabled_by(overrides.get(WRITE_CACHING.setting.name))
}

//! The settings that can change at runtime.

use cluster::metadata::{Image, Overrides, ResourceKind};

use super::keys::*;
use super::values::Values;
use super::{Config, connections, tiering};

/// The settings that can change at runtime, other than the defaults of topics and groups.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct DynamicSettings {
    pub log_cleaner: LogCleaner,
    pub producer_id_expiration_ms: i64,
    /// transaction.partition.verification.enable
    pub verifies_transactions: bool,
    pub tiering: tiering::DynamicTiering,
}

/// The `log.cleaner.*` settings. The limits apply to all cores together.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct LogCleaner {
    pub enable: bool,
    pub backoff_ms: u64,
    pub dedupe_buffer_size: usize,
    pub io_buffer_load_factor: f64,
    pub io_max_bytes_per_second: f64,
}

impl Config {
    /// Returns the current dynamic settings, including changes since startup.
    pub fn current_dynamic(&self, image: &Image) -> DynamicSettings {
        dynamic_settings(&self.current_values(image))
    }

    /// Returns the current connection limits, including changes since startup.
    pub fn current_connection_limits(&self, image: &Image) -> connections::ConnectionLimits {
        connections::ConnectionLimits::of(&self.current_values(image), &self.listeners)
    }

    /// Returns the static values with the dynamic per-broker and cluster-wide overrides applied.
    pub fn current_values(&self, image: &Image) -> Values {
        self.values_after(image, None)
    }

    /// Like [`Config::current_values`], but as if the overrides of the resource named in `replaced` were the
    /// given ones.
    pub fn values_after(&self, image: &Image, replaced: Option<(&str, &Overrides)>) -> Values {
        let node_id = self.node_id.to_string();
        // Per-broker overrides come last, so they take precedence.
        let set = ["", node_id.as_str()].into_iter().filter_map(|name| match replaced {
            Some((other, after)) if other == name => Some(after),
            _ => image.configs.of(ResourceKind::Broker, name),
        });
        self.values.with_dynamic(set)
    }
}

pub(crate) fn dynamic_settings(values: &Values) -> DynamicSettings {
    DynamicSettings {
        log_cleaner: log_cleaner(values),
        producer_id_expiration_ms: values.get(PRODUCER_ID_EXPIRATION_MS),
        verifies_transactions: values.get(TRANSACTION_PARTITION_VERIFICATION_ENABLE),
        tiering: tiering::DynamicTiering::of(values),
    }
}

fn log_cleaner(values: &Values) -> LogCleaner {
    LogCleaner {
        enable: values.get(LOG_CLEANER_ENABLE),
        backoff_ms: values.get(LOG_CLEANER_BACKOFF_MS),
        // Compaction still makes progress with a buffer that is too small.
        dedupe_buffer_size: usize::try_from(values.get(LOG_CLEANER_DEDUPE_BUFFER_SIZE)).unwrap_or(0),
        io_buffer_load_factor: values.get(LOG_CLEANER_IO_BUFFER_LOAD_FACTOR),
        io_max_bytes_per_second: values.get(LOG_CLEANER_IO_MAX_BYTES_PER_SECOND).max(1.0),
    }
}

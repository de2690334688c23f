//! The topic settings that partitions use.

use cluster::controller::is_internal_topic;
use cluster::metadata::{CompressionType, Image, ResourceKind, TimestampType, TopicConfig};
use cluster::share_state::SHARE_STATE_TOPIC;
use cluster::write_caching;
use config::Config;
use protocol::records::compression::Codec;
use protocol::records::produced::Rules;
use settings::tiering_settings::TieringSettings;
use storage::log::{CacheLimits, Durability, LogConfig};
use storage::retention::Limits;
use tiering::metadata::METADATA_TOPIC;

use super::log_dir::LogDir;
use super::validation::TopicValidation;

/// Kafka: has no such limit. Decompressed bytes are not kept in memory, so this only bounds the work.
const DECOMPRESSED_BYTES_MAX: usize = i32::MAX as usize;

/// A topic's settings as its partitions use them. Replaced entirely when one setting changes.
#[derive(Clone, Debug)]
pub(crate) struct TopicSettings {
    pub(crate) config: TopicConfig,
    pub(crate) tiering: TieringSettings,
    /// The topic is tiered, and this broker copies its segments.
    is_copied: bool,
    is_internal: bool,
    /// The topic lists the remote segments. Local segments are deleted on the strength of its records, so
    /// these are always fsynced, and may use the free space reserve.
    pub(crate) is_tier_metadata: bool,
    /// Whether consumers may be redirected to followers (KIP-392).
    allows_follower_fetch: bool,
    /// The rules by which produced batches are validated.
    pub(crate) rules: Rules,
    pub(super) validation: Option<TopicValidation>,
    /// Set if records are acknowledged before their fsync.
    pub(super) write_cache: Option<CacheLimits>,
}

impl TopicSettings {
    pub(crate) fn of(image: &Image, config: &Config, topic: &str) -> Self {
        let allows_follower_fetch = config.replication.is_rack_aware;
        let is_protected = config.schema_registry.protects(image, topic);
        let is_tier_metadata = config.tiering.is_some() && topic == METADATA_TOPIC;
        let mut tiering =
            TieringSettings::resolve(&image.topic_layers(topic, config.node_id, &config.statics));
        let is_internal = is_internal_topic(topic);
        // Kafka: ignores the config on these topics, which are loaded from their local logs.
        tiering.is_enabled &= !is_internal && !is_tier_metadata;
        let is_tiered = tiering.is_enabled && config.tiering.is_some();
        let is_storable = config.tiering.as_ref().is_some_and(|it| it.store.accepts_topic(topic));
        let is_copied = is_tiered && is_storable && !tiering.is_copy_disabled;
        let mut config = image.topic_config(topic, config.node_id, &config.statics);
        // A broker's default can change later. Compaction would drop the tombstones of remote records.
        config.cleanup_compact &= !is_tiered;
        // This stops both retention and DeleteRecords.
        config.cleanup_delete &= !is_protected;
        if topic == SHARE_STATE_TOPIC {
            // Only its coordinator knows which records are redundant. A broker's default must not delete any.
            (config.retention_ms, config.retention_bytes) = (-1, -1);
            (config.cleanup_delete, config.cleanup_compact) = (true, false);
        }
        if is_tier_metadata {
            // A remote segment is lost with its records, and they are needed to read the tier.
            (config.cleanup_delete, config.cleanup_compact) = (false, false);
        }
        let rules = rules(&config);
        let own = image.configs.of(ResourceKind::Topic, topic);
        let validation = own.and_then(|own| TopicValidation::of(topic, own));
        let write_cache =
            cache_limits(&config).filter(|_| own.is_some_and(|own| write_caching::is_enabled(topic, own)));
        Self {
            config,
            tiering,
            is_copied,
            is_internal,
            is_tier_metadata,
            allows_follower_fetch,
            rules,
            validation,
            write_cache,
        }
    }

    /// Whether the topic holds the state of coordinators or of the tier. Such a topic is never tiered.
    pub(super) fn is_brokers_own(&self) -> bool {
        self.is_internal || self.is_tier_metadata
    }

    /// Whether consumers or followers are expected to read the log's tail. Caching the tails of other logs
    /// would only evict theirs.
    pub(crate) fn has_tail_readers(&self, is_leader: bool, is_sole_replica: bool) -> bool {
        if self.is_internal { is_leader && !is_sole_replica } else { is_leader || self.allows_follower_fetch }
    }

    pub(crate) fn log_config(&self, log_dir: &LogDir, keeps_tail: bool) -> LogConfig {
        LogConfig {
            segment_bytes: self.config.segment_bytes as u32,
            segment_ms: self.segment_ms(),
            segment_jitter_ms: self.config.segment_jitter_ms,
            segment_index_bytes: self.config.segment_index_bytes as u32,
            index_interval_bytes: self.config.index_interval_bytes as u32,
            is_compacted: self.config.cleanup_compact,
            durability: if self.is_tier_metadata { Durability::Synced } else { log_dir.durability },
            producer_expiry_ms: log_dir.producer_expiry_ms(),
            file_delete_delay_ms: self.config.file_delete_delay_ms,
            keeps_tail,
        }
    }

    /// Kafka: the active segment is never compacted, so it must roll within `max.compaction.lag.ms`.
    fn segment_ms(&self) -> i64 {
        let TopicConfig { segment_ms, max_compaction_lag_ms, cleanup_compact, .. } = self.config;
        if cleanup_compact && max_compaction_lag_ms > 0 {
            segment_ms.min(max_compaction_lag_ms)
        } else {
            segment_ms
        }
    }

    /// The limits by which segments are deleted whether or not they have a copy.
    pub(crate) fn untiered_retention_limits(&self) -> Limits {
        if self.is_copied { Limits::default() } else { self.retention_limits() }
    }

    /// The limits of a tiered topic's local segments.
    pub(crate) fn local_retention_limits(&self) -> Limits {
        Limits { ms: self.tiering.local_retention_ms, bytes: self.tiering.local_retention_bytes }
    }

    /// The retention limits, which cover both tiers.
    pub(crate) fn retention_limits(&self) -> Limits {
        if !self.config.cleanup_delete {
            return Limits::default();
        }
        // Kafka: a negative value means no limit.
        Limits {
            ms: Some(self.config.retention_ms).filter(|ms| *ms >= 0),
            bytes: u64::try_from(self.config.retention_bytes).ok(),
        }
    }
}

/// `None` if the topic requires an fsync of every record.
fn cache_limits(config: &TopicConfig) -> Option<CacheLimits> {
    let age_ns = config.flush_ms.clamp(0, write_caching::AGE_MS_MAX).unsigned_abs() * 1_000_000;
    // Kafka: the record that reaches `flush.messages` waits for the fsync.
    let records = (config.flush_messages - 1).min(write_caching::RECORDS_MAX.into());
    (age_ns > 0 && records > 0).then_some(CacheLimits { age_ns, bytes: write_caching::BYTES_MAX, records })
}

fn rules(config: &TopicConfig) -> Rules {
    let (codec, level) = match config.compression_type {
        CompressionType::Producer => (None, None),
        CompressionType::Uncompressed => (Some(Codec::None), None),
        CompressionType::Gzip => (Some(Codec::Gzip), Some(config.compression_gzip_level)),
        CompressionType::Snappy => (Some(Codec::Snappy), None),
        CompressionType::Lz4 => (Some(Codec::Lz4), Some(config.compression_lz4_level)),
        CompressionType::Zstd => (Some(Codec::Zstd), Some(config.compression_zstd_level)),
    };
    let message_bytes_max = config.max_message_bytes.max(0) as usize;
    Rules {
        log_append_time: config.message_timestamp_type == TimestampType::LogAppendTime,
        compacted: config.cleanup_compact,
        message_bytes_max,
        timestamp_before_max_ms: config.message_timestamp_before_max_ms,
        timestamp_after_max_ms: config.message_timestamp_after_max_ms,
        codec,
        level,
        record_bytes_max: config.max_decompressed_message_bytes.max(0) as usize,
        unpacked_bytes_max: DECOMPRESSED_BYTES_MAX,
    }
}

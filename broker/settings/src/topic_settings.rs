//! Every topic config, in the order in which Kafka validates them.
//!
//! A topic inherits unset configs from its broker, where they have another name and possibly another unit.
//!
//! To add a config, add a row to the table. The part after `=>` declares its field in [`TopicConfig`].

use crate::setting::Default::{Null, Text};
use crate::setting::Importance::Medium;
use crate::setting::Kind::{self, Boolean, Double, Int, List, Long, String};
use crate::setting::SupportLevel::{self, Accepted, Honoured};
use crate::setting::Validator::{
    Any, AtLeast, Between, ElementsOneOf, GzipLevel, OneOf, ThrottledReplicas, UpTo,
};
use crate::setting::{Default, Setting, Validator, Value};

mod fields;

pub use fields::{CompressionType, TimestampType};
use fields::{FieldType, read_field, topic_table};

/// A topic config and the broker settings that it defaults to.
#[derive(Clone, Copy, Debug)]
pub struct TopicSetting {
    pub setting: Setting,
    /// Described only if it is set: Kafka's internal configs, and those that Kafka does not have.
    pub is_internal: bool,
    /// The broker settings to fall back to, in order of precedence.
    pub synonyms: &'static [Synonym],
}

impl TopicSetting {
    /// Whether a topic's override, if it has one, sets this config to true.
    pub fn is_enabled_by(&self, text: Option<&str>) -> bool {
        text.is_some_and(|text| matches!(self.setting.parse(text), Ok(Value::Boolean(true))))
    }
}

/// A broker setting that provides the default of a topic config.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Synonym {
    pub name: &'static str,
    /// The factor that converts the broker's unit to the topic's.
    pub factor: i64,
    pub default: Option<&'static str>,
}

/// Finds a topic config by name.
pub fn find(name: &str) -> Option<&'static TopicSetting> {
    TOPIC_SETTINGS.iter().find(|topic| topic.setting.name == name)
}

/// Finds the dynamic broker setting of this name that changes the default of a topic config. Only configs
/// that take effect are found. Kafka: only the first synonym is dynamic.
pub(crate) fn dynamic_default(name: &str) -> Option<Setting> {
    let of_that_name = |topic: &TopicSetting| topic.synonyms.first().is_some_and(|one| one.name == name);
    let topic = TOPIC_SETTINGS.iter().find(|topic| of_that_name(topic))?;
    let synonym = topic.synonyms.iter().find(|one| one.name == name)?;
    (topic.setting.standing == Honoured).then_some(Setting { name: synonym.name, ..topic.setting })
}

const fn topic(
    name: &'static str,
    kind: Kind,
    default: Default,
    valid: Validator,
    standing: SupportLevel,
    synonyms: &'static [Synonym],
    doc: &'static str,
) -> TopicSetting {
    let setting = Setting { name, kind, default, valid, importance: Medium, standing, doc };
    TopicSetting { setting, is_internal: false, synonyms }
}

/// A synonym in the topic's own unit.
const fn same(name: &'static str, default: &'static str) -> Synonym {
    Synonym { name, factor: 1, default: Some(default) }
}

const fn unset(name: &'static str, factor: i64) -> Synonym {
    Synonym { name, factor, default: None }
}

const fn in_hours(name: &'static str, default: &'static str) -> Synonym {
    Synonym { name, factor: HOUR_MS, default: Some(default) }
}

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
const FOREVER: &str = "9223372036854775807";

const CLEANUP: Validator = ElementsOneOf { of: &["compact", "delete"], may_be_empty: true, may_repeat: true };
const CODECS: Validator = OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]);
const TIMESTAMPS: Validator = OneOf(&["CreateTime", "LogAppendTime"]);

const ALWAYS_PREALLOCATED: SupportLevel =
    Accepted("segments are always preallocated; appends never extend a file");

topic_table! {
    topic("segment.bytes", Int, Text("1073741824"), AtLeast(1_048_576), Honoured,
        &[same("log.segment.bytes", "1073741824")],
        "The size at which a segment is rolled.")
        => segment_bytes: i32;
    topic("segment.ms", Long, Text("604800000"), AtLeast(1), Honoured,
        &[unset("log.roll.ms", 1), in_hours("log.roll.hours", "168")],
        "The age at which a segment is rolled even if it is not full, so that retention and compaction can \
         process it.")
        => segment_ms: i64;
    topic("segment.jitter.ms", Long, Text("0"), AtLeast(0), Honoured,
        &[unset("log.roll.jitter.ms", 1), in_hours("log.roll.jitter.hours", "0")],
        "The maximum random time subtracted from segment.ms, so that segments do not all roll at once.")
        => segment_jitter_ms: i64;
    topic("segment.index.bytes", Int, Text("10485760"), AtLeast(4), Honoured,
        &[same("log.index.size.max.bytes", "10485760")],
        "The maximum size of a segment's offset index. A full index rolls the segment.")
        => segment_index_bytes: i32;
    topic("flush.messages", Long, Text(FOREVER), AtLeast(1), Honoured,
        &[same("log.flush.interval.messages", FOREVER)],
        "With write.caching, the number of unsynced records at which acknowledgements wait for an fsync.")
        => flush_messages: i64;
    topic("flush.ms", Long, Text(FOREVER), AtLeast(0), Honoured,
        &[unset("log.flush.interval.ms", 1), same("log.flush.scheduler.interval.ms", FOREVER)],
        "With write.caching, the age of an unsynced record at which acknowledgements wait for an fsync; at \
         most 100 ms apply.")
        => flush_ms: i64;
    topic("retention.bytes", Long, Text("-1"), Any, Honoured, &[same("log.retention.bytes", "-1")],
        "How much of a partition is kept before its oldest segments are deleted; -1 keeps all.")
        => retention_bytes: i64;
    topic("retention.ms", Long, Text("604800000"), AtLeast(-1), Honoured,
        &[unset("log.retention.ms", 1), unset("log.retention.minutes", MINUTE_MS),
          in_hours("log.retention.hours", "168")],
        "How long a segment is kept after its newest record; -1 keeps it forever.")
        => retention_ms: i64;
    topic("max.message.bytes", Int, Text("1048588"), AtLeast(0), Honoured,
        &[same("message.max.bytes", "1048588")],
        "The largest record batch accepted, measured after compression.")
        => max_message_bytes: i32;
    topic("max.decompressed.message.bytes", Int, Text("2147483639"), Between(1, 2_147_483_639), Honoured,
        &[same("max.decompressed.message.bytes", "2147483639")],
        "The largest record accepted in a compressed batch, measured after decompression.")
        => max_decompressed_message_bytes: i32;
    topic("index.interval.bytes", Int, Text("4096"), AtLeast(0), Honoured,
        &[same("log.index.interval.bytes", "4096")],
        "Bytes of log between two entries of the offset index.")
        => index_interval_bytes: i32;
    topic("delete.retention.ms", Long, Text("86400000"), AtLeast(0), Honoured,
        &[same("log.cleaner.delete.retention.ms", "86400000")],
        "How long a compacted topic keeps a tombstone. This bounds the time in which a consumer must read \
         the entire log.")
        => delete_retention_ms: i64;
    topic("min.compaction.lag.ms", Long, Text("0"), AtLeast(0), Honoured,
        &[same("log.cleaner.min.compaction.lag.ms", "0")],
        "How long a record stays untouched by compaction.")
        => min_compaction_lag_ms: i64;
    topic("max.compaction.lag.ms", Long, Text(FOREVER), AtLeast(1), Honoured,
        &[same("log.cleaner.max.compaction.lag.ms", FOREVER)],
        "How long a record may wait until compaction considers it.")
        => max_compaction_lag_ms: i64;
    topic("file.delete.delay.ms", Long, Text("60000"), AtLeast(0), Honoured,
        &[same("log.segment.delete.delay.ms", "60000")],
        "How long the files of a deleted segment stay on disk under another name.")
        => file_delete_delay_ms: i64;
    topic("min.cleanable.dirty.ratio", Double, Text("0.5"), UpTo(1.0), Honoured,
        &[same("log.cleaner.min.cleanable.ratio", "0.5")],
        "The fraction of a log that must be uncompacted before it is compacted.")
        => min_cleanable_dirty_ratio: f64;
    topic("cleanup.policy", List, Text("delete"), CLEANUP, Honoured, &[same("log.cleanup.policy", "delete")],
        "What happens to old records: delete them by age and size, compact them by key, both, or (empty) \
         nothing.")
        => cleanup_delete: bool = "delete", cleanup_compact: bool = "compact";
    topic("unclean.leader.election.enable", Boolean, Text("false"), Any, Honoured,
        &[same("unclean.leader.election.enable", "false")],
        "Whether a replica that lacks acknowledged records may lead when no other is left.")
        => unclean_leader_election_enable: bool;
    topic("min.insync.replicas", Int, Text("1"), AtLeast(1), Honoured, &[same("min.insync.replicas", "1")],
        "How many replicas must have a batch before acks=all is acknowledged; capped by the replica count.")
        => min_insync_replicas: i32;
    topic("compression.type", String, Text("producer"), CODECS, Honoured,
        &[same("compression.type", "producer")],
        "Codec in which batches are stored; `producer` keeps what the producer chose.")
        => compression_type: CompressionType;
    topic("compression.gzip.level", Int, Text("-1"), GzipLevel, Honoured,
        &[same("compression.gzip.level", "-1")],
        "The gzip level used when the broker compresses.")
        => compression_gzip_level: i32;
    topic("compression.lz4.level", Int, Text("9"), Between(1, 17), Honoured,
        &[same("compression.lz4.level", "9")],
        "The lz4 level used when the broker compresses.")
        => compression_lz4_level: i32;
    topic("compression.zstd.level", Int, Text("3"), Between(-131_072, 22), Honoured,
        &[same("compression.zstd.level", "3")],
        "The zstd level used when the broker compresses.")
        => compression_zstd_level: i32;
    topic("preallocate", Boolean, Text("false"), Any, ALWAYS_PREALLOCATED,
        &[same("log.preallocate", "false")],
        "Whether a new segment's file is preallocated in full.")
        => preallocate: bool;
    topic("message.timestamp.type", String, Text("CreateTime"), TIMESTAMPS, Honoured,
        &[same("log.message.timestamp.type", "CreateTime")],
        "Whether a record keeps its producer's timestamp or gets the time at which it was appended.")
        => message_timestamp_type: TimestampType;
    topic("message.timestamp.before.max.ms", Long, Text(FOREVER), AtLeast(0), Honoured,
        &[same("log.message.timestamp.before.max.ms", FOREVER)],
        "How far behind the broker's clock a producer's timestamp may be.")
        => message_timestamp_before_max_ms: i64;
    topic("message.timestamp.after.max.ms", Long, Text("3600000"), AtLeast(0), Honoured,
        &[same("log.message.timestamp.after.max.ms", "3600000")],
        "How far ahead of the broker's clock a producer's timestamp may be.")
        => message_timestamp_after_max_ms: i64;
    topic("leader.replication.throttled.replicas", List, Text(""), ThrottledReplicas, Honoured, &[],
        "Replicas to throttle on the leader side, as partition:broker pairs, or * for all.");
    topic("follower.replication.throttled.replicas", List, Text(""), ThrottledReplicas, Honoured, &[],
        "Replicas to throttle on the follower side, as partition:broker pairs, or * for all.");
    topic("remote.storage.enable", Boolean, Text("false"), Any, Honoured, &[],
        "Whether sealed segments are copied to the object store, and can then be deleted locally.");
    topic("local.retention.ms", Long, Text("-2"), AtLeast(-2), Honoured,
        &[same("log.local.retention.ms", "-2")],
        "How long a copied segment stays on local disk after its newest record; -2 follows retention.ms.");
    topic("local.retention.bytes", Long, Text("-2"), AtLeast(-2), Honoured,
        &[same("log.local.retention.bytes", "-2")],
        "How much of a partition stays on local disk once it is in the object store; -2 follows \
         retention.bytes.");
    topic("remote.log.copy.disable", Boolean, Text("false"), Any, Honoured, &[],
        "Whether a tiered topic stops copying new segments to the object store.");
    topic("remote.log.delete.on.disable", Boolean, Text("false"), Any, Honoured, &[],
        "Whether remote.storage.enable may be turned off, which deletes the remote segments.");
    topic("remote.copy.lag.ms", Long, Text("0"), AtLeast(-1), Honoured,
        &[same("log.remote.copy.lag.ms", "0")],
        "The age at which a sealed segment is copied, unless remote.copy.lag.bytes is reached first; -1 \
         follows local.retention.ms.");
    topic("remote.copy.lag.bytes", Long, Text("-1"), AtLeast(-1), Honoured,
        &[same("log.remote.copy.lag.bytes", "-1")],
        "The bytes after a sealed segment at which it is copied, unless remote.copy.lag.ms is reached first; \
         -1 follows local.retention.bytes.");
    ACCEPTS_DEAD_LETTERS;
    INTERNAL_SEGMENT_BYTES;
    KEY_VALIDATION.id;
    KEY_VALIDATION.payload;
    KEY_VALIDATION.strategy;
    VALUE_VALIDATION.id;
    VALUE_VALIDATION.payload;
    VALUE_VALIDATION.strategy;
    WRITE_CACHING;
}

impl TopicConfig {
    /// Builds the config from each row's effective value, which is `None` if it is unset and has no default.
    pub(crate) fn from_values(value_of: impl Fn(&TopicSetting) -> Option<Value>) -> Self {
        let mut config = Self::read_fields(|row| value_of(row).expect("a config with a field has a default"));
        if let Some(bytes) = value_of(&INTERNAL_SEGMENT_BYTES).as_ref().and_then(i32::from_value) {
            config.segment_bytes = bytes;
        }
        config
    }
}

pub const ACCEPTS_DEAD_LETTERS: TopicSetting = topic(
    "errors.deadletterqueue.group.enable",
    Boolean,
    Text("false"),
    Any,
    Honoured,
    &[],
    "Whether share groups may use this topic as a dead-letter topic.",
);

pub const WRITE_CACHING: TopicSetting = own_switch(
    "write.caching",
    "Whether records are acknowledged from memory, before their fsync. If all in-sync replicas crash, a \
     partition can lose its last 100 ms or 256 KiB of acknowledged records.",
);

/// Kafka: allows small segments in tests.
const INTERNAL_SEGMENT_BYTES: TopicSetting = TopicSetting {
    setting: Setting {
        name: "internal.segment.bytes",
        kind: Int,
        default: Null,
        valid: Any,
        importance: Medium,
        standing: Honoured,
        doc: "Replaces segment.bytes without its lower bound; for tests.",
    },
    is_internal: true,
    synonyms: &[],
};

/// The configs of schema validation, for either keys or values.
#[derive(Clone, Copy, Debug)]
pub struct ValidationSettings {
    pub id: TopicSetting,
    pub payload: TopicSetting,
    pub strategy: TopicSetting,
}

pub const KEY_VALIDATION: ValidationSettings = ValidationSettings {
    id: own_switch(
        "confluent.key.schema.validation",
        "Whether a record's key must carry the id of a schema that is registered under its subject.",
    ),
    payload: own_switch(
        "millstream.key.payload.validation",
        "Whether a record's key must also match its schema. Implies confluent.key.schema.validation.",
    ),
    strategy: subject_strategy(
        "confluent.key.subject.name.strategy",
        "How schema validation names the subject of a record's key.",
    ),
};

pub const VALUE_VALIDATION: ValidationSettings = ValidationSettings {
    id: own_switch(
        "confluent.value.schema.validation",
        "Whether a record's value must carry the id of a schema that is registered under its subject.",
    ),
    payload: own_switch(
        "millstream.value.payload.validation",
        "Whether a record's value must also match its schema. Implies confluent.value.schema.validation.",
    ),
    strategy: subject_strategy(
        "confluent.value.subject.name.strategy",
        "How schema validation names the subject of a record's value.",
    ),
};

pub(crate) const TOPIC_NAME_STRATEGY: &str = "io.confluent.kafka.serializers.subject.TopicNameStrategy";
pub const RECORD_NAME_STRATEGY: &str = "io.confluent.kafka.serializers.subject.RecordNameStrategy";
pub const TOPIC_RECORD_NAME_STRATEGY: &str = "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy";

/// A boolean config that Kafka does not have.
const fn own_switch(name: &'static str, doc: &'static str) -> TopicSetting {
    TopicSetting { is_internal: true, ..topic(name, Boolean, Text("false"), Any, Honoured, &[], doc) }
}

const fn subject_strategy(name: &'static str, doc: &'static str) -> TopicSetting {
    let valid = OneOf(&[TOPIC_NAME_STRATEGY, RECORD_NAME_STRATEGY, TOPIC_RECORD_NAME_STRATEGY]);
    let row = topic(name, String, Text(TOPIC_NAME_STRATEGY), valid, Honoured, &[], doc);
    TopicSetting { is_internal: true, ..row }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique_and_defaults_are_valid() {
        for (i, topic) in TOPIC_SETTINGS.iter().enumerate() {
            let Setting { name, default, doc, .. } = topic.setting;
            assert!(TOPIC_SETTINGS[..i].iter().all(|other| other.setting.name != name), "{name} twice");
            assert!(doc.ends_with('.'), "{name}");
            let Text(default) = default else { continue };
            let value = topic.setting.parse(default).unwrap();
            assert_eq!(value.to_string(), default, "{name}");
            let Some(last) = topic.synonyms.last() else { continue };
            let inherited = last.default.expect("the last synonym has a value");
            let expected = match last.factor {
                1 => inherited.to_owned(),
                factor => (inherited.parse::<i64>().unwrap() * factor).to_string(),
            };
            assert_eq!(expected, default, "{name}");
        }
        assert_eq!(TOPIC_SETTINGS.len(), 45);
    }
}

//! The settings of a topic that decide which records it accepts and keeps.

use client::Client;
use client::admin::transactions::now_ms;
use client::admin::{Resource, ResourceKind};

use crate::envelope::ProducerRecord;

pub(super) struct TopicLimits {
    pub(super) batch_bytes: usize,
    /// A compacted topic rejects records without a key.
    pub(super) needs_keys: bool,
    /// Retention deletes older records as soon as it next runs. `None` if their timestamps do not matter.
    retention_ms: Option<i64>,
    is_assumed: bool,
}

const DEFAULT_RETENTION_MS: i64 = 7 * 24 * 3_600_000;

impl TopicLimits {
    /// For a user who may not read them, it assumes the default retention and no other limit.
    pub(super) fn read(client: &mut Client, topic: &str) -> Self {
        let resource = Resource { kind: ResourceKind::Topic, name: topic.to_owned() };
        let names = ["max.message.bytes", "cleanup.policy", "retention.ms", "message.timestamp.type"];
        let settings = match client.may_describe_configs(topic) {
            Ok(true) => client.describe_configs(&resource, &names.map(String::from)).unwrap_or_default(),
            _ => Vec::new(),
        };
        let [batch_bytes, policy, retention_ms, timestamp_type] =
            names.map(|name| settings.iter().find(|it| it.name == name).and_then(|it| it.value.as_deref()));
        let retention_ms = retention_ms.and_then(|it| it.parse().ok()).unwrap_or(DEFAULT_RETENTION_MS);
        let expires = retention_ms >= 0
            && policy.is_none_or(|it| it.contains("delete"))
            && timestamp_type != Some("LogAppendTime");
        Self {
            batch_bytes: batch_bytes.and_then(|it| it.parse().ok()).unwrap_or(usize::MAX),
            needs_keys: policy.is_some_and(|it| it.contains("compact")),
            retention_ms: expires.then_some(retention_ms),
            is_assumed: settings.is_empty(),
        }
    }

    /// Fails for a record that would be acknowledged and then deleted, or that has the wrong date.
    pub(super) fn check_timestamp(&self, record: &ProducerRecord) -> Result<(), String> {
        let Some(timestamp) = record.timestamp else { return Ok(()) };
        let why = if (1_000_000_000..10_000_000_000).contains(&timestamp) && !record.is_copy {
            "ts is in milliseconds, so this record is dated 1970; multiply seconds by 1000"
        } else if self.retention_ms.is_none_or(|it| timestamp >= now_ms().saturating_sub(it)) {
            return Ok(());
        } else if self.is_assumed {
            "this record is older than the default retention of 7 days, and the topic's cannot be read; \
             obtain DESCRIBE_CONFIGS on the topic"
        } else {
            "this record is older than the topic's retention, which would delete it; raise the topic's \
             retention.ms"
        };
        Err(format!("{why}, or add --allow-old-timestamps"))
    }
}

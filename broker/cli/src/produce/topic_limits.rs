//! The settings of a topic that decide which records it accepts and keeps.

use client::Client;
use client::admin::transactions::now_ms;
use client::admin::{Resource, ResourceKind};

pub(super) struct TopicLimits {
    pub(super) batch_bytes: usize,
    /// A compacted topic rejects records without a key.
    pub(super) needs_keys: bool,
    /// Retention deletes records with an earlier timestamp as soon as it next runs.
    pub(super) oldest_kept_ms: i64,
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
            oldest_kept_ms: if expires { now_ms().saturating_sub(retention_ms) } else { 0 },
        }
    }
}

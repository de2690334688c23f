//! The effective configs of share groups and streams groups, as typed fields.

use settings::group_settings::{DEAD_LETTER_TOPIC, RACK_TAGS, bounded, effective, number};
pub use settings::group_settings::{
    GROUP_SETTINGS, GroupSetting, bounds, check, check_default, find, unsupported_value_error,
};
use settings::setting::{InvalidValue, reset_duration_ms};

use crate::metadata::features::{DEAD_LETTERS_SINCE, SHARE_VERSION, STREAMS_VERSION};
use crate::metadata::{Image, Layers, Overrides};

/// A broker's static settings for share groups and streams groups.
#[derive(Clone, Debug, PartialEq)]
pub struct GroupDefaults {
    node_id: i32,
    /// The configured defaults and bounds of group configs.
    statics: Overrides,
    pub share_max_size: i32,
    /// The maximum number of share sessions on this broker.
    pub share_max_sessions: usize,
    pub share_initialize_retry_interval_ms: i32,
    pub streams_max_size: i32,
    /// Whether group.coordinator.rebalance.protocols includes `streams`.
    pub serves_streams_protocol: bool,
}

/// The effective configs of a share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareGroupConfig {
    pub session_timeout_ms: i32,
    pub heartbeat_interval_ms: i32,
    pub assignment_interval_ms: i32,
    pub record_lock_duration_ms: i32,
    pub delivery_count_limit: i16,
    /// The maximum distance from a partition's start offset to its last acquired offset.
    pub max_record_locks: i32,
    pub offset_reset: OffsetReset,
    pub is_read_committed: bool,
    pub allows_renewal: bool,
    /// `None` if the group names no topic, or `share.version` is too low.
    pub dead_letter_queue: Option<DeadLetterQueue>,
    /// Whether the group names a topic while `share.version` is too low.
    pub drops_dead_letters: bool,
}

/// Where a share group starts in a partition that it has not read before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    Latest,
    Earliest,
    /// At the first record that is at most this old.
    ByDuration {
        duration_ms: i64,
    },
}

/// Where a share group sends the records that it could not process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetterQueue {
    pub topic: String,
    /// Whether a dead letter carries the content of its record.
    pub copies_records: bool,
}

/// The effective configs of a streams group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamsGroupConfig {
    pub session_timeout_ms: i32,
    pub heartbeat_interval_ms: i32,
    pub assignment_interval_ms: i32,
    pub initial_rebalance_delay_ms: i32,
    pub num_standby_replicas: i32,
    pub acceptable_recovery_lag: i64,
    pub task_offset_interval_ms: i32,
    pub rack_aware_assignment_tags: Vec<String>,
}

impl GroupDefaults {
    /// Takes the defaults and bounds of group configs from `statics`. The public fields get Kafka's defaults.
    pub fn new(node_id: i32, statics: &Overrides) -> Self {
        let is_relevant = |name: &str| {
            GROUP_SETTINGS.iter().flat_map(|group| group.synonyms).any(|one| one.name == name)
                || bounds().any(|(bound, _)| bound == name)
        };
        Self {
            node_id,
            statics: statics.iter().filter(|(name, _)| is_relevant(name)).collect(),
            share_max_size: 200,
            share_max_sessions: 2_000,
            share_initialize_retry_interval_ms: 30_000,
            streams_max_size: i32::MAX,
            serves_streams_protocol: true,
        }
    }
}

impl Default for GroupDefaults {
    fn default() -> Self {
        Self::new(1, &Overrides::default())
    }
}

impl ShareGroupConfig {
    /// Whether the cluster serves share groups.
    pub fn is_enabled(image: &Image) -> bool {
        image.feature(SHARE_VERSION) > 0
    }

    pub fn of(defaults: &GroupDefaults, image: &Image, group: &str) -> Self {
        let layers = &image.group_layers(group, defaults.node_id, &defaults.statics);
        let text = |name| effective(name, layers).to_string();
        let is_set = |name| effective(name, layers).as_bool() == Some(true);
        let session_timeout_ms = bounded("share.session.timeout.ms", layers);
        let topic = text(DEAD_LETTER_TOPIC);
        let has_queue = !topic.is_empty() && image.feature(SHARE_VERSION) >= DEAD_LETTERS_SINCE;
        Self {
            session_timeout_ms,
            heartbeat_interval_ms: heartbeat("share.heartbeat.interval.ms", session_timeout_ms, layers),
            assignment_interval_ms: bounded("share.assignment.interval.ms", layers),
            record_lock_duration_ms: bounded("share.record.lock.duration.ms", layers),
            delivery_count_limit: bounded("share.delivery.count.limit", layers)
                .try_into()
                .unwrap_or(i16::MAX),
            max_record_locks: bounded("share.partition.max.record.locks", layers),
            offset_reset: OffsetReset::of(&text("share.auto.offset.reset")),
            is_read_committed: text("share.isolation.level") == "read_committed",
            allows_renewal: is_set("share.renew.acknowledge.enable"),
            drops_dead_letters: !topic.is_empty() && !has_queue,
            dead_letter_queue: has_queue.then(|| DeadLetterQueue {
                topic,
                copies_records: is_set("errors.deadletterqueue.copy.record.enable"),
            }),
        }
    }
}

impl OffsetReset {
    fn of(text: &str) -> Self {
        match reset_duration_ms(text) {
            Some(duration_ms) => Self::ByDuration { duration_ms },
            None if text == "earliest" => Self::Earliest,
            None => Self::Latest,
        }
    }
}

impl StreamsGroupConfig {
    /// Whether this broker serves streams groups.
    pub fn is_enabled(defaults: &GroupDefaults, image: &Image) -> bool {
        defaults.serves_streams_protocol && image.feature(STREAMS_VERSION) > 0
    }

    pub fn of(defaults: &GroupDefaults, image: &Image, group: &str) -> Self {
        let layers = &image.group_layers(group, defaults.node_id, &defaults.statics);
        let session_timeout_ms = bounded("streams.session.timeout.ms", layers);
        let tags = effective(RACK_TAGS, layers);
        Self {
            session_timeout_ms,
            heartbeat_interval_ms: heartbeat("streams.heartbeat.interval.ms", session_timeout_ms, layers),
            assignment_interval_ms: bounded("streams.assignment.interval.ms", layers),
            initial_rebalance_delay_ms: bounded("streams.initial.rebalance.delay.ms", layers),
            num_standby_replicas: bounded("streams.num.standby.replicas", layers),
            acceptable_recovery_lag: number("streams.acceptable.recovery.lag", layers),
            task_offset_interval_ms: bounded("streams.task.offset.interval.ms", layers),
            rack_aware_assignment_tags: tags.as_list().unwrap_or_default().to_vec(),
        }
    }
}

/// Returns an error for a value that would have no effect at the cluster's feature levels.
pub(crate) fn disabled_feature_error(name: &str, text: &str, image: &Image) -> Option<InvalidValue> {
    let names_topic = name == DEAD_LETTER_TOPIC && !text.trim().is_empty();
    (names_topic && image.feature(SHARE_VERSION) < DEAD_LETTERS_SINCE).then(|| {
        InvalidValue(format!(
            "{name} would have no effect: enable dead-letter queues with `millstream cluster features \
             upgrade --feature {SHARE_VERSION}={DEAD_LETTERS_SINCE}`"
        ))
    })
}

/// A heartbeat interval, shortened if every member would otherwise expire.
fn heartbeat(name: &str, session_timeout_ms: i32, layers: &Layers<'_>) -> i32 {
    match bounded(name, layers) {
        interval_ms if interval_ms < session_timeout_ms => interval_ms,
        _ => (session_timeout_ms / 3).max(1),
    }
}

#[cfg(test)]
mod tests {
    use protocol::messages::ConfigRecord;

    use super::*;
    use crate::metadata::features::level_record;
    use crate::metadata::{MetadataRecord, ResourceKind};

    /// Settings that start with `group.` are the cluster's, and the others those of the group `g`.
    fn image_with(share_version: i16, configs: &[(&str, &str)]) -> Image {
        let mut image = Image::new("c");
        image.apply(&level_record(SHARE_VERSION, share_version), 0).unwrap();
        for (offset, (name, value)) in (1..).zip(configs) {
            let (kind, resource) = if name.starts_with("group.") {
                (ResourceKind::Broker, "")
            } else {
                (ResourceKind::Group, "g")
            };
            let record = ConfigRecord {
                resource_type: kind.code(),
                resource_name: resource.to_owned(),
                name: (*name).to_owned(),
                value: Some((*value).to_owned()),
            };
            image.apply(&MetadataRecord::Config(record), offset).unwrap();
        }
        image
    }

    fn share(statics: &[(&str, &str)], configs: &[(&str, &str)]) -> ShareGroupConfig {
        let defaults = GroupDefaults::new(1, &statics.iter().copied().collect());
        ShareGroupConfig::of(&defaults, &image_with(2, configs), "g")
    }

    #[test]
    fn the_most_specific_value_applies_within_the_bounds() {
        let (broker, own) = ("group.share.assignment.interval.ms", "share.assignment.interval.ms");
        assert_eq!(share(&[], &[]).assignment_interval_ms, 1_000);
        assert_eq!(share(&[(broker, "7")], &[]).assignment_interval_ms, 7);
        assert_eq!(share(&[(broker, "7")], &[(broker, "8")]).assignment_interval_ms, 8);
        assert_eq!(share(&[], &[(broker, "8"), (own, " 9 ")]).assignment_interval_ms, 9);
        let max = ("group.share.max.assignment.interval.ms", "5");
        assert_eq!(share(&[max], &[(own, "9")]).assignment_interval_ms, 5);
        let image = image_with(1, &[("streams.num.standby.replicas", "9")]);
        assert_eq!(StreamsGroupConfig::of(&GroupDefaults::default(), &image, "g").num_standby_replicas, 2);
    }

    #[test]
    fn heartbeats_are_always_more_frequent_than_the_session_timeout() {
        let config = share(&[("group.share.max.session.timeout.ms", "3000")], &[]);
        assert_eq!((config.session_timeout_ms, config.heartbeat_interval_ms), (3_000, 1_000));
    }

    #[test]
    fn offset_resets_are_parsed() {
        let by = |duration_ms| OffsetReset::ByDuration { duration_ms };
        for (text, reset) in [
            ("earliest", OffsetReset::Earliest),
            ("latest", OffsetReset::Latest),
            ("by_duration:P1DT2H3M4.5S", by(93_784_500)),
            ("by_duration:pt0,0019s", by(1)),
            ("by_duration:P99999999999999999999DT1H", by(i64::MAX)),
        ] {
            assert_eq!(share(&[], &[("share.auto.offset.reset", text)]).offset_reset, reset, "{text}");
        }
    }

    #[test]
    fn dead_letters_need_a_topic_and_the_feature() {
        let topic = [(DEAD_LETTER_TOPIC, "dlq.jobs")];
        let queue = DeadLetterQueue { topic: "dlq.jobs".to_owned(), copies_records: false };
        assert_eq!(share(&[], &topic).dead_letter_queue, Some(queue));
        assert_eq!(share(&[], &[]).dead_letter_queue, None);
        let downgraded = ShareGroupConfig::of(&GroupDefaults::default(), &image_with(1, &topic), "g");
        assert_eq!((downgraded.dead_letter_queue, downgraded.drops_dead_letters), (None, true));
    }
}

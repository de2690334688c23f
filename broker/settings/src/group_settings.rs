//! Every group config, in the order in which Kafka validates them.
//!
//! A group inherits unset configs from its broker, and the broker's settings bound the values that a group
//! may set.

use std::borrow::Cow;
use std::collections::BTreeSet;

use crate::layers::{DescribedConfig, Layers, Overrides, Source};
use crate::setting::Default::{self, Text};
use crate::setting::Importance::Medium;
use crate::setting::Kind::{self, Boolean, Int, List, Long, String};
use crate::setting::SupportLevel::{self, Accepted, Honoured};
use crate::setting::Validator::{self, Any, AtLeast, OneOf};
use crate::setting::{InvalidValue, Setting, Value};
use crate::topic_settings::Synonym;

pub const RACK_TAGS: &str = "streams.rack.aware.assignment.tags";
pub const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

/// A group config and the broker setting that it defaults to.
#[derive(Clone, Copy, Debug)]
pub struct GroupSetting {
    pub setting: Setting,
    /// The corresponding broker setting, or the config itself if there is none.
    pub synonyms: &'static [Synonym],
    /// Kafka describes an internal config only if it is set.
    pub is_internal: bool,
}

/// Finds a group config by name.
pub fn find(name: &str) -> Option<&'static GroupSetting> {
    GROUP_SETTINGS.iter().find(|group| group.setting.name == name)
}

impl<'a> Layers<'a> {
    /// As [`Layers::resolve`], for a group config.
    pub(crate) fn resolve_group(&self, group: &GroupSetting) -> (Option<Cow<'a, str>>, Source) {
        self.look_up(&group.setting, group.synonyms)
    }

    /// The DescribeConfigs entries of a group, sorted by name.
    pub fn describe_group(&self) -> Vec<DescribedConfig> {
        let is_set = |name: &str| self.own.is_some_and(|own| own.get(name).is_some());
        let shown = GROUP_SETTINGS.iter().filter(|group| !group.is_internal || is_set(group.setting.name));
        self.describe_all(shown.map(|group| (&group.setting, group.synonyms)))
    }
}

/// Validates a group's configs. `layers` holds them together with the broker's.
pub fn check(own: &Overrides, layers: &Layers<'_>) -> Result<(), InvalidValue> {
    if let Some((unknown, _)) = own.iter().find(|(name, _)| find(name).is_none()) {
        return Err(InvalidValue(format!("Unknown group config name: {unknown}")));
    }
    for group in GROUP_SETTINGS {
        if let Some(text) = own.get(group.setting.name) {
            group.setting.parse(text)?;
        }
    }
    for bound in BOUNDS.iter().filter(|bound| own.get(bound.name).is_some()) {
        bound.check(bound.name, layers)?;
    }
    for (session, heartbeat) in SESSIONS {
        let is_own = own.get(session).is_some() || own.get(heartbeat).is_some();
        if is_own && number(session, layers) <= number(heartbeat, layers) {
            return Err(InvalidValue(format!("{session} must be greater than {heartbeat}")));
        }
    }
    let tags: Vec<&str> = own.get(RACK_TAGS).unwrap_or_default().split(',').map(str::trim).collect();
    if tags.iter().collect::<BTreeSet<_>>().len() < tags.len() {
        return Err(InvalidValue(format!("{RACK_TAGS} must not contain duplicate tag keys.")));
    }
    if own.get(DEAD_LETTER_TOPIC).is_some_and(|topic| topic.trim().starts_with("__")) {
        return Err(InvalidValue(format!("{DEAD_LETTER_TOPIC}: DLQ topic name must not start with '__'")));
    }
    Ok(())
}

/// Checks that a broker setting that groups inherit is within their bounds. `layers` are the broker's.
pub fn check_default(name: &str, layers: &Layers<'_>) -> Result<(), InvalidValue> {
    let inherits = |group: &&GroupSetting| group.synonyms.iter().any(|one| one.name == name);
    let group = GROUP_SETTINGS.iter().find(inherits).expect("the setting is the default of a group config");
    BOUNDS
        .iter()
        .filter(|bound| bound.name == group.setting.name)
        .try_for_each(|bound| bound.check(name, layers))
}

/// Returns an error for a valid value that would have no effect in Millstream.
pub fn unsupported_value_error(name: &str, text: &str) -> Option<InvalidValue> {
    (name == "streams.assignor.name" && text.trim() != "sticky").then(|| {
        InvalidValue(format!(
            "{name} '{text}' is not a registered task assignor. Registered assignors are: [sticky]."
        ))
    })
}

/// The broker settings that bound group configs, with their defaults.
pub fn bounds() -> impl Iterator<Item = (&'static str, i64)> {
    let limits = BOUNDS.iter().flat_map(|bound| bound.min.iter().chain(&bound.max));
    limits.map(|limit| (limit.broker, limit.default))
}

/// The two broker settings that bound a group config.
struct Bound {
    name: &'static str,
    min: Option<Limit>,
    max: Option<Limit>,
}

struct Limit {
    broker: &'static str,
    default: i64,
}

impl Bound {
    /// The maximum wins if the bounds contradict each other.
    fn clamp(&self, value: i64, layers: &Layers<'_>) -> i64 {
        let value = self.min.as_ref().map_or(value, |min| value.max(min.effective(layers)));
        self.max.as_ref().map_or(value, |max| value.min(max.effective(layers)))
    }

    /// `name` is the name to use in the error message.
    fn check(&self, name: &str, layers: &Layers<'_>) -> Result<(), InvalidValue> {
        let value = number(self.name, layers);
        if let Some(min) = self.min.as_ref().filter(|min| value < min.effective(layers)) {
            return Err(InvalidValue(format!("{name} must be greater than or equal to {}", min.broker)));
        }
        if let Some(max) = self.max.as_ref().filter(|max| value > max.effective(layers)) {
            return Err(InvalidValue(format!("{name} must be less than or equal to {}", max.broker)));
        }
        Ok(())
    }
}

impl Limit {
    /// The limit's effective value. It is static.
    fn effective(&self, layers: &Layers<'_>) -> i64 {
        let given = layers.statics.get(self.broker).and_then(|text| text.trim().parse().ok());
        given.unwrap_or(self.default)
    }
}

/// An integer config clamped to its bounds, which may have changed since it was set.
pub fn bounded(name: &str, layers: &Layers<'_>) -> i32 {
    let value = number(name, layers);
    let bound = BOUNDS.iter().find(|bound| bound.name == name);
    bound.map_or(value, |bound| bound.clamp(value, layers)).try_into().unwrap_or(i32::MAX)
}

/// The effective value of an integer config.
pub fn number(name: &str, layers: &Layers<'_>) -> i64 {
    effective(name, layers).as_i64().expect("the config is an integer")
}

pub fn effective(name: &str, layers: &Layers<'_>) -> Value {
    let group = find(name).expect("the config is in GROUP_SETTINGS");
    let text = layers.resolve_group(group).0;
    let value =
        text.and_then(|text| group.setting.parse(&text).ok()).or_else(|| group.setting.default_value());
    value.expect("every group config has a default")
}

const fn bound(name: &'static str, min: Option<Limit>, max: Option<Limit>) -> Bound {
    Bound { name, min, max }
}

const fn limit(broker: &'static str, default: i64) -> Option<Limit> {
    Some(Limit { broker, default })
}

const fn group(
    name: &'static str,
    kind: Kind,
    default: Default,
    valid: Validator,
    standing: SupportLevel,
    synonyms: &'static [Synonym],
    doc: &'static str,
) -> GroupSetting {
    let setting = Setting { name, kind, default, valid, importance: Medium, standing, doc };
    GroupSetting { setting, synonyms, is_internal: false }
}

const fn internal(group: GroupSetting) -> GroupSetting {
    GroupSetting { is_internal: true, ..group }
}

const fn from(name: &'static str, default: &'static str) -> Synonym {
    Synonym { name, factor: 1, default: Some(default) }
}

const ASSIGNED_INLINE: SupportLevel =
    Accepted("assignments are computed on the coordinator's core, too quickly to need another thread");
const NO_WARMUP: SupportLevel = Accepted("the sticky assignor assigns no warmup tasks, as in Kafka");

#[rustfmt::skip]
pub const GROUP_SETTINGS: &[GroupSetting] = &[
    group("consumer.session.timeout.ms", Int, Text("45000"), AtLeast(1), Honoured, &[from("group.consumer.session.timeout.ms", "45000")],
        "How long a consumer group keeps a member that sends no heartbeats."),
    group("consumer.heartbeat.interval.ms", Int, Text("5000"), AtLeast(1), Honoured, &[from("group.consumer.heartbeat.interval.ms", "5000")],
        "The heartbeat interval given to members of a consumer group."),
    group("consumer.assignment.interval.ms", Int, Text("1000"), AtLeast(0), Honoured, &[from("group.consumer.assignment.interval.ms", "1000")],
        "The minimum time between two assignments of a consumer group."),
    internal(group("consumer.assignor.offload.enable", Boolean, Text("true"), Any, ASSIGNED_INLINE, &[from("group.consumer.assignor.offload.enable", "true")],
        "Whether a consumer group's assignment is computed outside the coordinator's thread.")),
    group("share.session.timeout.ms", Int, Text("45000"), AtLeast(1), Honoured, &[from("group.share.session.timeout.ms", "45000")],
        "How long a share group keeps a member that sends no heartbeats."),
    group("share.heartbeat.interval.ms", Int, Text("5000"), AtLeast(1), Honoured, &[from("group.share.heartbeat.interval.ms", "5000")],
        "The heartbeat interval given to members of a share group."),
    group("share.record.lock.duration.ms", Int, Text("30000"), AtLeast(1000), Honoured, &[from("group.share.record.lock.duration.ms", "30000")],
        "How long a member of a share group may hold the lock on a record."),
    group("share.delivery.count.limit", Int, Text("5"), AtLeast(2), Honoured, &[from("group.share.delivery.count.limit", "5")],
        "The maximum number of delivery attempts for a record."),
    group("share.partition.max.record.locks", Int, Text("2000"), AtLeast(100), Honoured, &[from("group.share.partition.max.record.locks", "2000")],
        "The maximum number of records of a partition that a share group may have locked."),
    group("share.auto.offset.reset", String, Text("latest"), Validator::OffsetReset, Honoured, &[from("share.auto.offset.reset", "latest")],
        "Where a share group starts to read: at the latest offset, at the earliest, or a duration ago."),
    group("share.isolation.level", String, Text("read_uncommitted"), OneOf(&["read_committed", "read_uncommitted"]), Honoured, &[from("share.isolation.level", "read_uncommitted")],
        "Whether a share group gets records of transactions that are open or were aborted."),
    group("share.renew.acknowledge.enable", Boolean, Text("true"), Any, Honoured, &[from("share.renew.acknowledge.enable", "true")],
        "Whether members of a share group may renew the lock on a record."),
    group("share.assignment.interval.ms", Int, Text("1000"), AtLeast(0), Honoured, &[from("group.share.assignment.interval.ms", "1000")],
        "The minimum time between two assignments of a share group."),
    internal(group("share.assignor.offload.enable", Boolean, Text("true"), Any, ASSIGNED_INLINE, &[from("group.share.assignor.offload.enable", "true")],
        "Whether a share group's assignment is computed outside the coordinator's thread.")),
    group(DEAD_LETTER_TOPIC, String, Text(""), Any, Honoured, &[from(DEAD_LETTER_TOPIC, "")],
        "The dead-letter topic for records that a share group could not process; needs share.version 2."),
    group("errors.deadletterqueue.copy.record.enable", Boolean, Text("false"), Any, Honoured, &[from("errors.deadletterqueue.copy.record.enable", "false")],
        "Whether the record's content is also written to the dead-letter topic."),
    group("streams.session.timeout.ms", Int, Text("45000"), AtLeast(1), Honoured, &[from("group.streams.session.timeout.ms", "45000")],
        "How long a streams group keeps a member that sends no heartbeats."),
    group("streams.heartbeat.interval.ms", Int, Text("5000"), AtLeast(1), Honoured, &[from("group.streams.heartbeat.interval.ms", "5000")],
        "The heartbeat interval given to members of a streams group."),
    group("streams.num.standby.replicas", Int, Text("0"), AtLeast(0), Honoured, &[from("group.streams.num.standby.replicas", "0")],
        "The number of standby replicas of each task in a streams group."),
    group("streams.initial.rebalance.delay.ms", Int, Text("3000"), AtLeast(0), Honoured, &[from("group.streams.initial.rebalance.delay.ms", "3000")],
        "How long a new streams group waits for more members."),
    group("streams.assignment.interval.ms", Int, Text("1000"), AtLeast(0), Honoured, &[from("group.streams.assignment.interval.ms", "1000")],
        "The minimum time between two assignments of a streams group."),
    group("streams.assignor.name", String, Text("sticky"), Any, Honoured, &[from("group.streams.assignors", "sticky")],
        "Which of the broker's assignors distributes a streams group's tasks."),
    internal(group("streams.assignor.offload.enable", Boolean, Text("true"), Any, ASSIGNED_INLINE, &[from("group.streams.assignor.offload.enable", "true")],
        "Whether a streams group's assignment is computed outside the coordinator's thread.")),
    internal(group("streams.num.warmup.replicas", Int, Text("2"), AtLeast(0), NO_WARMUP, &[from("group.streams.num.warmup.replicas", "2")],
        "The maximum number of warmup replicas, which restore a task's state before the task moves.")),
    internal(group("streams.acceptable.recovery.lag", Long, Text("10000"), AtLeast(0), Honoured, &[from("group.streams.acceptable.recovery.lag", "10000")],
        "The maximum lag, in records, of a replica of a task's state for the task to move there.")),
    internal(group("streams.task.offset.interval.ms", Int, Text("60000"), AtLeast(1), Honoured, &[from("group.streams.task.offset.interval.ms", "60000")],
        "How often members of a streams group report their task offsets.")),
    group(RACK_TAGS, List, Text(""), Any, Honoured, &[from("group.streams.rack.aware.assignment.tags", "")],
        "The client tags across which standby replicas are spread."),
];

/// Checked in this order, after every value has been parsed.
#[rustfmt::skip]
const BOUNDS: &[Bound] = &[
    bound("consumer.heartbeat.interval.ms", limit("group.consumer.min.heartbeat.interval.ms", 5_000), limit("group.consumer.max.heartbeat.interval.ms", 15_000)),
    bound("consumer.session.timeout.ms", limit("group.consumer.min.session.timeout.ms", 45_000), limit("group.consumer.max.session.timeout.ms", 60_000)),
    bound("consumer.assignment.interval.ms", limit("group.consumer.min.assignment.interval.ms", 0), limit("group.consumer.max.assignment.interval.ms", 15_000)),
    bound("share.heartbeat.interval.ms", limit("group.share.min.heartbeat.interval.ms", 5_000), limit("group.share.max.heartbeat.interval.ms", 15_000)),
    bound("share.session.timeout.ms", limit("group.share.min.session.timeout.ms", 45_000), limit("group.share.max.session.timeout.ms", 60_000)),
    bound("share.record.lock.duration.ms", limit("group.share.min.record.lock.duration.ms", 15_000), limit("group.share.max.record.lock.duration.ms", 60_000)),
    bound("share.delivery.count.limit", limit("group.share.min.delivery.count.limit", 2), limit("group.share.max.delivery.count.limit", 10)),
    bound("share.partition.max.record.locks", limit("group.share.min.partition.max.record.locks", 100), limit("group.share.max.partition.max.record.locks", 4_000)),
    bound("share.assignment.interval.ms", limit("group.share.min.assignment.interval.ms", 0), limit("group.share.max.assignment.interval.ms", 15_000)),
    bound("streams.heartbeat.interval.ms", limit("group.streams.min.heartbeat.interval.ms", 5_000), limit("group.streams.max.heartbeat.interval.ms", 15_000)),
    bound("streams.session.timeout.ms", limit("group.streams.min.session.timeout.ms", 45_000), limit("group.streams.max.session.timeout.ms", 60_000)),
    bound("streams.num.standby.replicas", None, limit("group.streams.max.standby.replicas", 2)),
    bound("streams.assignment.interval.ms", limit("group.streams.min.assignment.interval.ms", 0), limit("group.streams.max.assignment.interval.ms", 15_000)),
    bound("streams.task.offset.interval.ms", limit("group.streams.min.task.offset.interval.ms", 15_000), None),
    bound("streams.num.warmup.replicas", None, limit("group.streams.max.warmup.replicas", 20)),
];

/// Pairs of session timeout and heartbeat interval. The timeout must be longer, or every member would expire.
const SESSIONS: [(&str, &str); 3] = [
    ("consumer.session.timeout.ms", "consumer.heartbeat.interval.ms"),
    ("share.session.timeout.ms", "share.heartbeat.interval.ms"),
    ("streams.session.timeout.ms", "streams.heartbeat.interval.ms"),
];

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(own: &[(&str, &str)], statics: &[(&str, &str)]) -> Result<(), std::string::String> {
        let (own, statics) = (own.iter().copied().collect(), statics.iter().copied().collect());
        let layers = Layers {
            own: Some(&own),
            own_source: Source::Group,
            broker: None,
            all_brokers: None,
            statics: &statics,
        };
        check(&own, &layers).map_err(|invalid| invalid.0)
    }

    #[test]
    fn defaults_are_the_brokers_and_within_the_bounds() {
        for (i, group) in GROUP_SETTINGS.iter().enumerate() {
            let Setting { name, default, doc, .. } = group.setting;
            assert!(GROUP_SETTINGS[..i].iter().all(|other| other.setting.name != name), "{name} twice");
            assert!(doc.ends_with('.'), "{name}");
            let Text(default) = default else { continue };
            assert_eq!(group.synonyms[0].default, Some(default), "{name}");
            assert_eq!(checked(&[(name, default)], &[]), Ok(()), "{name}");
            assert_eq!(unsupported_value_error(name, default), None);
        }
        assert_eq!(GROUP_SETTINGS.len(), 27);
    }

    #[test]
    fn bounds_come_from_static_broker_settings() {
        let session = ("consumer.session.timeout.ms", "20000");
        let low = "consumer.session.timeout.ms must be greater than or equal to group.consumer.min.session.timeout.ms";
        assert_eq!(checked(&[session], &[]), Err(low.to_owned()));
        let min = ("group.consumer.min.session.timeout.ms", "6000");
        assert_eq!(checked(&[session], &[min]), Ok(()));
        let heartbeat = ("consumer.heartbeat.interval.ms", "20000");
        let high = "consumer.heartbeat.interval.ms must be less than or equal to group.consumer.max.heartbeat.interval.ms";
        assert_eq!(checked(&[session, heartbeat], &[min]), Err(high.to_owned()));
        let max = ("group.consumer.max.heartbeat.interval.ms", "60000");
        let dead = "consumer.session.timeout.ms must be greater than consumer.heartbeat.interval.ms";
        assert_eq!(checked(&[session, heartbeat], &[min, max]), Err(dead.to_owned()));
        // The broker's session timeout applies if the group sets none.
        assert_eq!(checked(&[heartbeat], &[min, max]), Ok(()));
        let short = ("group.consumer.session.timeout.ms", "20000");
        assert_eq!(checked(&[heartbeat], &[min, max, short]), Err(dead.to_owned()));
    }

    #[test]
    fn ineffective_values_are_rejected() {
        assert_eq!(unsupported_value_error("consumer.session.timeout.ms", "50000"), None);
        assert_eq!(unsupported_value_error("share.session.timeout.ms", "50000"), None);
        let rejected = unsupported_value_error("streams.assignor.name", "mine").unwrap();
        assert_eq!(
            rejected.0,
            "streams.assignor.name 'mine' is not a registered task assignor. Registered assignors are: [sticky]."
        );
    }
}

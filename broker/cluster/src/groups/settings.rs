//! The group coordinator's settings, and per-group overrides of them.

use core::net::IpAddr;

pub use settings::choices::MigrationPolicy;

use settings::live_settings::ASSIGNMENT_INTERVAL_MS;

use super::Client;
use crate::access::{Authorizer, ClientIdentity, Operation, Resource};
use crate::group_settings::GroupDefaults;
use crate::metadata::{Image, Overrides, ResourceKind};

/// The broker's settings for all types of group.
#[derive(Clone, Debug, Default)]
pub struct CoordinatorSettings {
    pub groups: GroupSettings,
    /// For share groups and streams groups.
    pub defaults: GroupDefaults,
}

/// The broker's settings, under Kafka's names with `_` for `.` and without the word `group`.
#[derive(Clone, Debug, PartialEq)]
pub struct GroupSettings {
    /// This broker's id, for finding the dynamic settings that override these.
    pub node_id: i32,
    /// Whether group.coordinator.rebalance.protocols includes `consumer`.
    pub serves_consumer_protocol: bool,
    pub initial_rebalance_delay_ms: i32,
    pub min_session_timeout_ms: i32,
    pub max_session_timeout_ms: i32,
    pub max_size: i32,
    /// The first is the default for members that request none.
    pub consumer_assignors: Vec<String>,
    pub consumer_assignment_interval_ms: i32,
    pub consumer_heartbeat_interval_ms: i32,
    pub consumer_session_timeout_ms: i32,
    pub consumer_max_size: i32,
    pub consumer_migration_policy: MigrationPolicy,
    pub consumer_regex_refresh_interval_ms: i32,
    /// offsets.retention.minutes, in ms
    pub offsets_retention_ms: i64,
    /// offsets.retention.check.interval.ms
    pub offsets_retention_check_interval_ms: i64,
    /// offset.metadata.max.bytes; Kafka compares it with characters
    pub offset_metadata_max: i32,
    pub consumer_bounds: Bounds,
    /// `None` means that every client may describe every topic.
    pub authorizer: Option<Authorizer>,
}

/// The ranges within which a group may override settings: group.consumer.{min,max}.*
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Bounds {
    pub assignment_interval_ms: (i32, i32),
    pub heartbeat_interval_ms: (i32, i32),
    pub session_timeout_ms: (i32, i32),
}

/// A consumer group's effective timing: its own configs within the bounds, or else the broker's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ConsumerTimes {
    pub heartbeat_interval_ms: i32,
    pub session_timeout_ms: i32,
}

impl GroupSettings {
    /// A group's configs are clamped to the bounds, which may have changed since they were set.
    pub(crate) fn consumer_times(&self, group: &str, image: &Image) -> ConsumerTimes {
        let own = image.configs.of(ResourceKind::Group, group);
        let choose = |name: &str, bounds, broker| number(own, name, bounds).unwrap_or(broker);
        let bounds = &self.consumer_bounds;
        ConsumerTimes {
            heartbeat_interval_ms: choose(
                "consumer.heartbeat.interval.ms",
                bounds.heartbeat_interval_ms,
                self.consumer_heartbeat_interval_ms,
            ),
            session_timeout_ms: choose(
                "consumer.session.timeout.ms",
                bounds.session_timeout_ms,
                self.consumer_session_timeout_ms,
            ),
        }
    }

    /// Whether the client is authorized to describe the topic.
    pub(super) fn may_describe(&self, client: &Client, topic: &str, image: &Image) -> bool {
        let Some(authorizer) = &self.authorizer else { return true };
        let Ok(address) = client.host.trim_start_matches('/').parse::<IpAddr>() else { return false };
        let caller = ClientIdentity {
            principal: &client.principal,
            groups: &client.user_groups,
            address: address.to_canonical(),
        };
        let acls = &image.security.acls;
        authorizer.authorize(acls, caller, Operation::Describe, Resource::topic(topic)).allows()
    }

    /// The minimum time between two assignments. Resolved as in [`Self::consumer_times`], but the broker's
    /// value is dynamic.
    pub(crate) fn assignment_interval_ms(&self, group: &str, image: &Image) -> i32 {
        let bounds = self.consumer_bounds.assignment_interval_ms;
        let configured = |kind, of: &str, name| number(image.configs.of(kind, of), name, bounds);
        configured(ResourceKind::Group, group, "consumer.assignment.interval.ms")
            .or_else(|| configured(ResourceKind::Broker, &self.node_id.to_string(), ASSIGNMENT_INTERVAL_MS))
            .or_else(|| configured(ResourceKind::Broker, "", ASSIGNMENT_INTERVAL_MS))
            .unwrap_or(self.consumer_assignment_interval_ms)
    }
}

/// The configured value, clamped to the bounds.
fn number(set: Option<&Overrides>, name: &str, (low, high): (i32, i32)) -> Option<i32> {
    let number = set?.get(name)?.trim().parse::<i32>().ok()?;
    Some(number.max(low).min(high))
}

impl Default for GroupSettings {
    /// Kafka's defaults.
    fn default() -> Self {
        Self {
            node_id: 1,
            serves_consumer_protocol: true,
            initial_rebalance_delay_ms: 3_000,
            min_session_timeout_ms: 6_000,
            max_session_timeout_ms: 1_800_000,
            max_size: i32::MAX,
            consumer_assignors: vec!["uniform".to_owned(), "range".to_owned()],
            consumer_assignment_interval_ms: 1_000,
            consumer_heartbeat_interval_ms: 5_000,
            consumer_session_timeout_ms: 45_000,
            consumer_max_size: i32::MAX,
            consumer_migration_policy: MigrationPolicy::Bidirectional,
            consumer_regex_refresh_interval_ms: 600_000,
            offsets_retention_ms: 7 * 24 * 3_600_000,
            offsets_retention_check_interval_ms: 600_000,
            offset_metadata_max: 4_096,
            consumer_bounds: Bounds {
                assignment_interval_ms: (0, 15_000),
                heartbeat_interval_ms: (5_000, 15_000),
                session_timeout_ms: (45_000, 60_000),
            },
            authorizer: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::messages::{AccessControlEntryRecord, ConfigRecord};

    use super::*;
    use crate::access::Principal;
    use crate::metadata::MetadataRecord;

    #[test]
    fn a_client_sees_what_it_may_describe() {
        let mut image = Image::new("c");
        let acl = AccessControlEntryRecord {
            resource_type: 2,
            resource_name: "orders".to_owned(),
            pattern_type: 3,
            principal: "User:a".to_owned(),
            host: "10.0.0.1".to_owned(),
            operation: 3,
            permission_type: 3,
            ..AccessControlEntryRecord::default()
        };
        image.apply(&MetadataRecord::AccessControlEntry(acl), 0).unwrap();
        let client = |user: &str, host: &str| Client {
            host: host.to_owned(),
            principal: Principal::user(user).into(),
            ..Client::default()
        };
        let open = GroupSettings::default();
        assert!(open.may_describe(&client("b", ""), "users", &image));
        let settings = GroupSettings { authorizer: Some(Authorizer::default()), ..GroupSettings::default() };
        assert!(settings.may_describe(&client("a", "/10.0.0.1"), "orders", &image));
        for (user, host, topic) in
            [("b", "/10.0.0.1", "orders"), ("a", "/10.0.0.2", "orders"), ("a", "/10.0.0.1", "users")]
        {
            assert!(!settings.may_describe(&client(user, host), topic, &image), "{user} {host} {topic}");
        }
    }

    #[test]
    fn assignment_interval_comes_from_the_most_specific_config() {
        let settings =
            GroupSettings { node_id: 3, consumer_assignment_interval_ms: 700, ..Default::default() };
        let mut image = Image::new("c");
        let mut offset = 0;
        let mut set_config = |kind: ResourceKind, name: &str, key: &str, value: Option<&str>| {
            let record = ConfigRecord {
                resource_type: kind.code(),
                resource_name: name.to_owned(),
                name: key.to_owned(),
                value: value.map(str::to_owned),
            };
            image.apply(&MetadataRecord::Config(record), offset).unwrap();
            offset += 1;
            settings.assignment_interval_ms("g", &image)
        };
        let own = "consumer.assignment.interval.ms";
        assert_eq!(set_config(ResourceKind::Group, "other", own, Some("5")), 700);
        assert_eq!(set_config(ResourceKind::Broker, "", ASSIGNMENT_INTERVAL_MS, Some("600")), 600);
        assert_eq!(set_config(ResourceKind::Broker, "4", ASSIGNMENT_INTERVAL_MS, Some("5")), 600);
        assert_eq!(set_config(ResourceKind::Broker, "3", ASSIGNMENT_INTERVAL_MS, Some(" 500 ")), 500);
        assert_eq!(set_config(ResourceKind::Group, "g", own, Some("400")), 400);
        assert_eq!(set_config(ResourceKind::Group, "g", own, Some("400000")), 15_000, "within the bounds");
        assert_eq!(set_config(ResourceKind::Group, "g", own, None), 500);
        assert_eq!(set_config(ResourceKind::Broker, "3", ASSIGNMENT_INTERVAL_MS, None), 600);
        assert_eq!(set_config(ResourceKind::Broker, "", ASSIGNMENT_INTERVAL_MS, None), 700);
    }
}

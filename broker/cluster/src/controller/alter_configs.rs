//! AlterConfigs and IncrementalAlterConfigs: dynamic settings of topics, groups, brokers and client metrics.
//!
//! The changes to one resource are atomic and independent of other resources. Of this node's settings, only
//! those in [`live_settings`] can change. Another broker validates its own before it forwards the request.

mod requests;

use std::collections::{BTreeMap, BTreeSet};

use protocol::error_code::ErrorCode;
use protocol::messages::{ClearElrRecord, ConfigRecord, PartitionChangeRecord};
use settings::live_settings::CORDONED_LOG_DIRS;
use settings::setting::{Kind, Setting, has_reference};
use settings::{live_settings, tiering_settings, topic_settings};

use super::{
    ApiError, Controller, RECORDS_MAX, STRING_BYTES_MAX, TOO_MANY_RECORDS, empty_change, invalid_topic_name,
};
use crate::client_metrics::{self, INTERVALS_MS, Subscription};
use crate::group_settings;
use crate::machine::Decision;
use crate::metadata::features::ELIGIBLE_LEADER_REPLICAS;
use crate::metadata::metadata_version::CORDONED_SINCE;
use crate::metadata::{Image, Layers, MetadataRecord, NO_LEADER, Overrides, ResourceKind};
use crate::write_caching;

/// The resources to change. The reply has one result per resource, in the same order.
#[derive(Clone, Debug)]
pub struct AlterConfigs {
    pub resources: Vec<ResourceChanges>,
    pub validate_only: bool,
}

/// The changes to one config resource.
#[derive(Clone, Debug)]
pub struct ResourceChanges {
    pub kind: i8,
    pub name: String,
    pub changes: Vec<Change>,
    /// Settings that are not in `changes` revert to their defaults, as in the legacy AlterConfigs.
    pub replaces_all: bool,
}

#[derive(Clone, Debug)]
pub struct Change {
    pub name: String,
    /// The unvalidated wire code; see [`operation`].
    pub operation: i8,
    pub value: Option<String>,
}

/// Kafka's codes for config operations.
pub mod operation {
    pub const SET: i8 = 0;
    pub const DELETE: i8 = 1;
    /// Appends to a list setting.
    pub const APPEND: i8 = 2;
    /// Removes from a list setting.
    pub const SUBTRACT: i8 = 3;
}

pub type Outcomes = Vec<Result<(), ApiError>>;

/// A config resource with a valid type. It may not exist.
struct Target {
    kind: ResourceKind,
    name: String,
}

/// The most that one request may add to the log, which is Kafka's maximum batch size.
const RECORD_BYTES_MAX: usize = 8 << 20;
const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";
const LIST_OPERATIONS: [i8; 2] = [operation::APPEND, operation::SUBTRACT];

impl Controller {
    pub fn alter_configs(&self, command: &AlterConfigs) -> Decision<MetadataRecord, Outcomes> {
        let targets = targets(self.settings.node_id, !self.is_single_node(), &command.resources);
        let (mut records, mut bytes) = (Vec::new(), 0);
        let mut outcomes = Outcomes::with_capacity(targets.len());
        for (resource, target) in command.resources.iter().zip(&targets) {
            let altered =
                target.as_ref().map_err(Clone::clone).and_then(|target| self.alter(resource, target));
            outcomes.push(altered.map(|changed| {
                bytes += changed.iter().map(record_bytes).sum::<usize>();
                records.extend(changed);
            }));
            if records.len() > RECORDS_MAX || bytes > RECORD_BYTES_MAX {
                return Decision::reply_only(reject_too_many(targets));
            }
        }
        if command.validate_only {
            records.clear();
        }
        records.extend(self.restore_offline_elrs(&records));
        Decision { records, reply: outcomes }
    }

    /// Validates one resource's changes and returns their records.
    fn alter(&self, resource: &ResourceChanges, target: &Target) -> Result<Vec<MetadataRecord>, ApiError> {
        // Logger levels are local to the process and are not persisted.
        if target.kind == ResourceKind::BrokerLogger {
            return Ok(Vec::new());
        }
        let none = Overrides::default();
        let before = self.image.configs.of(target.kind, &target.name).unwrap_or(&none);
        // The resource may be meant for a broker of another implementation, with settings unknown here.
        let is_foreign = target.kind == ResourceKind::Broker
            && !self.is_single_node()
            && target.name != self.settings.node_id.to_string();
        let is_checked = |it: &&Change| !is_foreign || live_settings::find(&it.name).is_some();
        for change in &resource.changes {
            if is_checked(&change) || !LIST_OPERATIONS.contains(&change.operation) {
                check_operation(target.kind, change)?;
            }
        }
        check_resource_name(target)?;
        // Order: check names before collecting values, so that unknown settings use no memory.
        if is_foreign {
            self.check_foreign_names(&target.name, resource)?;
        }
        for change in
            resource.changes.iter().filter(is_checked).filter(|it| it.operation != operation::DELETE)
        {
            check_setting_name(target.kind, &change.name)?;
        }
        let after = apply_changes(target.kind, resource, before)?;
        match target.kind {
            ResourceKind::Topic => self.check_topic(&target.name, before, &after)?,
            ResourceKind::Group => self.check_group(&target.name, before, &after)?,
            ResourceKind::ClientMetrics => check_client_metrics(&after)?,
            _ => self.check_broker(&target.name, resource, before, &after)?,
        }
        let mut records = self.records_between(target, before, &after);
        // Kafka: setting a keystore's location to the same value makes its brokers read the file again.
        if is_foreign {
            let repeated =
                resource.changes.iter().filter(|it| live_settings::key_setting(&it.name).is_some());
            let repeated =
                repeated.filter(|it| it.value.is_some() && it.value.as_deref() == before.get(&it.name));
            let repeated = repeated.filter(|it| it.operation == operation::SET);
            records.extend(repeated.map(|it| config_record(target, &it.name, it.value.as_deref())));
        }
        Ok(records)
    }

    fn check_foreign_names(&self, node: &str, resource: &ResourceChanges) -> Result<(), ApiError> {
        if let Ok(id) = node.parse::<i32>()
            && !self.image.brokers.contains_key(&id)
            && !self.image.controllers.contains_key(&id)
            && !self.voters.contains(&id)
        {
            let message = format!("No node with id {id} found.");
            return Err(ApiError::new(ErrorCode::BROKER_ID_NOT_REGISTERED, message));
        }
        if resource.changes.len() > RECORDS_MAX {
            return Err(ApiError::new(ErrorCode::POLICY_VIOLATION, TOO_MANY_RECORDS));
        }
        if resource.changes.iter().any(|change| change.name.len() > STRING_BYTES_MAX) {
            return Err(invalid_request(format!("A config name is longer than {STRING_BYTES_MAX} bytes.")));
        }
        let cordons = resource.changes.iter().any(|change| change.name == CORDONED_LOG_DIRS);
        if cordons && self.image.metadata_version() < CORDONED_SINCE {
            return Err(invalid_config(format!(
                "The {CORDONED_LOG_DIRS} configuration value cannot be set because it requires metadata.version \
                 >= 4.3-IV0"
            )));
        }
        Ok(())
    }

    /// A ClearElr record would leave an offline partition without any replica that can be elected cleanly.
    /// Its high watermark cannot advance under the new min.insync.replicas, so its ELR is still valid.
    fn restore_offline_elrs(&self, records: &[MetadataRecord]) -> Vec<MetadataRecord> {
        let cleared = records.iter().filter_map(|record| match record {
            MetadataRecord::ClearElr(it) => Some(it.topic_name.as_str()),
            _ => None,
        });
        let cleared: BTreeSet<&str> = cleared.collect();
        if cleared.is_empty() || !self.has_leaderships(NO_LEADER) {
            return Vec::new();
        }
        let topics =
            self.image.topics.iter().filter(|it| cleared.contains("") || cleared.contains(&*it.name));
        let restored = topics.flat_map(|topic| {
            let offline = topic.partitions().iter().filter(|it| it.isr.is_empty());
            offline.map(move |it| PartitionChangeRecord {
                eligible_leader_replicas: Some(it.elr().to_vec()),
                last_known_elr: Some(it.last_known_elr().to_vec()),
                ..empty_change(topic, it)
            })
        });
        restored.map(MetadataRecord::PartitionChange).collect()
    }

    fn check_topic(&self, name: &str, before: &Overrides, after: &Overrides) -> Result<(), ApiError> {
        // An older Apache Kafka may have stored configs that no longer exist. They must not block changes.
        self.check_overrides(
            &after.iter().filter(|(name, _)| topic_settings::find(name).is_some()).collect(),
        )?;
        write_caching::check(name, after)
            .map_err(|message| ApiError::new(ErrorCode::INVALID_CONFIG, message))?;
        tiering_settings::check_change(before, after)
            .map_err(|invalid| ApiError::new(ErrorCode::INVALID_CONFIG, invalid.0))?;
        match self.image.topics.by_name(name) {
            Some(_) => self.check_new_validation(before, after),
            None => {
                let message = format!("The topic '{name}' does not exist.");
                Err(ApiError::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, message))
            }
        }
    }

    fn check_group(&self, name: &str, before: &Overrides, after: &Overrides) -> Result<(), ApiError> {
        let layers = Layers {
            own: Some(after),
            ..self.image.group_layers(name, self.settings.node_id, &self.settings.statics)
        };
        group_settings::check(after, &layers).map_err(|invalid| invalid_config(invalid.0))?;
        let mut changed = after.iter().filter(|(name, text)| before.get(name) != Some(text));
        let ineffective = |(name, text)| {
            group_settings::unsupported_value_error(name, text)
                .or_else(|| group_settings::disabled_feature_error(name, text, &self.image))
        };
        match changed.find_map(ineffective) {
            Some(rejected) => Err(invalid_config(rejected.0)),
            None => Ok(()),
        }
    }

    fn check_broker(
        &self,
        name: &str,
        resource: &ResourceChanges,
        before: &Overrides,
        after: &Overrides,
    ) -> Result<(), ApiError> {
        if name.is_empty() || name == self.settings.node_id.to_string() {
            let current = self.image.topic_layers("", self.settings.node_id, &self.settings.statics);
            check_dynamic(&current, name, before, after)?;
        } else {
            // The other checks depend on that node's static configuration and implementation.
            for (key, text) in after.iter().filter(|(key, text)| before.get(key) != Some(text)) {
                let parsed = live_settings::find(key).map(|setting| setting.parse(text));
                parsed.transpose().map_err(|invalid| invalid_request(invalid.0))?;
            }
        }
        if self.image.feature(ELIGIBLE_LEADER_REPLICAS) == 0 {
            return Ok(());
        }
        // Kafka: ELR requires the same min.insync.replicas on every broker.
        let touched = resource.changes.iter().any(|change| change.name == MIN_INSYNC_REPLICAS);
        if !name.is_empty() && touched {
            return Err(invalid_config(format!(
                "Broker-level {MIN_INSYNC_REPLICAS} cannot be altered while ELR is enabled."
            )));
        }
        let is_removed = before.get(MIN_INSYNC_REPLICAS).is_some() || touched;
        if name.is_empty() && is_removed && after.get(MIN_INSYNC_REPLICAS).is_none() {
            return Err(invalid_config(format!(
                "Cluster-level {MIN_INSYNC_REPLICAS} cannot be removed while ELR is enabled."
            )));
        }
        Ok(())
    }

    /// The records that turn `before` into `after`. Unchanged settings produce none.
    fn records_between(&self, target: &Target, before: &Overrides, after: &Overrides) -> Vec<MetadataRecord> {
        let record = |name: &str, value: Option<&str>| config_record(target, name, value);
        let changed = after.iter().filter(|(name, text)| before.get(name) != Some(text));
        let removed = before.iter().filter(|(name, _)| after.get(name).is_none());
        let mut records: Vec<MetadataRecord> = changed.map(|(name, text)| record(name, Some(text))).collect();
        records.extend(removed.map(|(name, _)| record(name, None)));
        let replicas_changed = before.get(MIN_INSYNC_REPLICAS) != after.get(MIN_INSYNC_REPLICAS);
        if replicas_changed && self.image.feature(ELIGIBLE_LEADER_REPLICAS) > 0 {
            // An empty name means all topics.
            let topic_name = match target.kind {
                ResourceKind::Topic => target.name.clone(),
                _ => String::new(),
            };
            records.push(MetadataRecord::ClearElr(ClearElrRecord { topic_name }));
        }
        records
    }
}

impl ResourceChanges {
    /// Whether the changes cordon a log directory that is not cordoned yet.
    pub fn adds_cordons(&self, image: &Image) -> bool {
        let configs = image.configs.of(ResourceKind::Broker, &self.name);
        let current = configs.and_then(|it| it.get(CORDONED_LOG_DIRS)).unwrap_or_default();
        let is_new = |dir: &str| !dir.is_empty() && current.split(',').all(|it| it.trim() != dir);
        let adds = |change: &Change| {
            change.name == CORDONED_LOG_DIRS
                && [operation::SET, operation::APPEND].contains(&change.operation)
                && change.value.as_deref().unwrap_or_default().split(',').map(str::trim).any(is_new)
        };
        self.kind == ResourceKind::Broker.code() && self.changes.iter().any(adds)
    }
}

impl AlterConfigs {
    /// The checks that a broker runs locally before it forwards the request to a remote controller.
    pub fn prevalidate(&self, image: &Image, node_id: i32, statics: &Overrides) -> Outcomes {
        let none = Overrides::default();
        let prevalidated = |(resource, target): (&ResourceChanges, Result<Target, ApiError>)| {
            let Target { kind: kind @ ResourceKind::Broker, name } = target? else { return Ok(()) };
            // A cluster-wide default may be meant for brokers of another implementation.
            if !name.is_empty() {
                let mut set = resource.changes.iter().filter(|change| change.operation != operation::DELETE);
                set.try_for_each(|change| check_setting_name(kind, &change.name))?;
            }
            let known = known_changes(resource);
            known.changes.iter().try_for_each(|change| check_operation(kind, change))?;
            let before = image.configs.of(kind, &name).unwrap_or(&none);
            check_dynamic(
                &image.topic_layers("", node_id, statics),
                &name,
                before,
                &apply_changes(kind, &known, before)?,
            )
        };
        self.resources.iter().zip(targets(node_id, false, &self.resources)).map(prevalidated).collect()
    }

    /// For each resource that is this broker or the cluster-wide default, returns its name in the image and
    /// its settings after the changes. Returns `None` for other resources and for those that are rejected
    /// regardless of their values.
    pub fn broker_settings_after(&self, image: &Image, node_id: i32) -> Vec<Option<(String, Overrides)>> {
        let none = Overrides::default();
        let after = |(resource, target): (&ResourceChanges, Result<Target, ApiError>)| {
            let Target { kind, name } = target.ok().filter(|it| it.kind == ResourceKind::Broker)?;
            let before = image.configs.of(kind, &name).unwrap_or(&none);
            Some((name, apply_changes(kind, &known_changes(resource), before).ok()?))
        };
        self.resources.iter().zip(targets(node_id, false, &self.resources)).map(after).collect()
    }
}

fn config_record(target: &Target, name: &str, value: Option<&str>) -> MetadataRecord {
    MetadataRecord::Config(ConfigRecord {
        resource_type: target.kind.code(),
        resource_name: target.name.clone(),
        name: name.to_owned(),
        value: value.map(str::to_owned),
    })
}

/// A broker's changes, without the settings that are not dynamic in Millstream.
fn known_changes(resource: &ResourceChanges) -> ResourceChanges {
    let mut known = resource.clone();
    known.changes.retain(|change| live_settings::find(&change.name).is_some());
    known
}

/// Validates the resources as far as possible without the image. Only a cluster's controller accepts those of
/// other nodes.
fn targets(
    node_id: i32,
    accepts_others: bool,
    resources: &[ResourceChanges],
) -> Vec<Result<Target, ApiError>> {
    let mut times = BTreeMap::<(i8, &str), usize>::new();
    for resource in resources {
        *times.entry((resource.kind, &resource.name)).or_default() += 1;
    }
    let once = |resource: &ResourceChanges| match times[&(resource.kind, resource.name.as_str())] {
        1 => target(node_id, accepts_others, resource),
        _ => Err(invalid_request("Each resource must appear at most once.")),
    };
    resources.iter().map(once).collect()
}

fn target(node_id: i32, accepts_others: bool, resource: &ResourceChanges) -> Result<Target, ApiError> {
    let mut names = BTreeSet::new();
    if !resource.changes.iter().all(|change| names.insert(change.name.as_str())) {
        return Err(invalid_request("Error due to duplicate config keys"));
    }
    let is_null = |change: &&Change| change.operation != operation::DELETE && change.value.is_none();
    let nulls: Vec<&str> =
        resource.changes.iter().filter(is_null).map(|change| change.name.as_str()).collect();
    if !nulls.is_empty() {
        return Err(invalid_request(format!("Null value not supported for : {}", nulls.join(","))));
    }
    let name = resource.name.clone();
    let kind = ResourceKind::from_code(resource.kind);
    match kind {
        Some(kind @ (ResourceKind::Topic | ResourceKind::Group | ResourceKind::ClientMetrics)) => {
            Ok(Target { kind, name })
        }
        Some(kind @ ResourceKind::Broker) => {
            let other = name.parse().ok().filter(|_| accepts_others);
            Ok(Target { kind, name: broker_name(other.unwrap_or(node_id), &name)? })
        }
        // Kafka: the legacy AlterConfigs cannot change loggers.
        Some(kind @ ResourceKind::BrokerLogger) if !resource.replaces_all => {
            Ok(Target { kind, name: broker_id_name(node_id, &name)? })
        }
        _ => Err(invalid_request(format!("Unknown resource type {}", resource.kind))),
    }
}

/// Normalizes a broker resource's name. The empty name is the cluster-wide default.
fn broker_name(node_id: i32, name: &str) -> Result<String, ApiError> {
    if name.is_empty() { Ok(String::new()) } else { broker_id_name(node_id, name) }
}

fn broker_id_name(node_id: i32, name: &str) -> Result<String, ApiError> {
    match name.parse::<i32>() {
        Ok(id) if id == node_id => Ok(id.to_string()),
        Ok(_) => {
            Err(invalid_request(format!("Unexpected broker id, expected {node_id}, but received {name}")))
        }
        Err(_) => Err(invalid_request(format!("Node id must be an integer, but it is: {name}"))),
    }
}

/// A resource's settings after its changes.
fn apply_changes(
    kind: ResourceKind,
    resource: &ResourceChanges,
    before: &Overrides,
) -> Result<Overrides, ApiError> {
    let mut after = before.clone();
    for change in &resource.changes {
        match new_value(kind, change, before)? {
            Some(value) => after.set(&change.name, &value),
            None => after.remove(&change.name),
        }
    }
    if resource.replaces_all {
        let named: BTreeSet<&str> = resource.changes.iter().map(|change| change.name.as_str()).collect();
        for (name, _) in before.iter().filter(|(name, _)| !named.contains(name)) {
            after.remove(name);
        }
    }
    Ok(after)
}

/// Kafka: validates the configuration that would take effect on this broker, whichever broker resource
/// changes.
fn check_dynamic(
    current: &Layers<'_>,
    name: &str,
    before: &Overrides,
    after: &Overrides,
) -> Result<(), ApiError> {
    let mut spellings = BTreeMap::<String, usize>::new();
    after.iter().for_each(|(key, _)| *spellings.entry(key.to_lowercase()).or_default() += 1);
    for (key, text) in after.iter().filter(|(key, text)| before.get(key) != Some(text)) {
        check_dynamic_value(key, text)?;
        if name.is_empty() && live_settings::per_broker_only(key).is_some() {
            return Err(invalid_request(format!("{key} cannot be set for all brokers; give a broker's id.")));
        }
        // Listener names are case-insensitive, so only one of the two settings would take effect.
        if spellings[&key.to_lowercase()] > 1 {
            let message = format!("{key} is already set in another letter case; delete that one first.");
            return Err(invalid_request(message));
        }
    }
    let then = match name {
        "" => Layers { all_brokers: Some(after), ..*current },
        _ => Layers { broker: Some(after), ..*current },
    };
    live_settings::check(current, &then).map_err(|invalid| invalid_request(invalid.0))
}

fn check_dynamic_value(name: &str, text: &str) -> Result<(), ApiError> {
    let Some(setting) = live_settings::find(name) else { return Ok(()) };
    setting.parse(text).map_err(|invalid| invalid_request(invalid.0))?;
    // Kafka: a retention of 0 is valid for a topic, but not as the broker default.
    if name == "log.retention.ms" && text.trim() == "0" {
        return Err(invalid_request(format!("{name} must be unlimited (-1) or, greater than or equal to 1")));
    }
    if setting.kind.is_sensitive() && has_reference(text) {
        return Err(invalid_request(format!(
            "{name} has a ${{...}} reference, which is not resolved in dynamic settings; give the value itself."
        )));
    }
    Ok(())
}

fn check_operation(kind: ResourceKind, change: &Change) -> Result<(), ApiError> {
    let name = &change.name;
    let verb = match change.operation {
        operation::SET | operation::DELETE => return Ok(()),
        operation::APPEND => "APPEND",
        operation::SUBTRACT => "SUBTRACT",
        other => return Err(invalid_request(format!("Unknown operations type {other}"))),
    };
    match setting(kind, name) {
        // Kafka: client metrics lists support only SET.
        Some(setting) if setting.kind == Kind::List && kind != ResourceKind::ClientMetrics => Ok(()),
        None if kind == ResourceKind::Broker => check_setting_name(kind, name),
        // Kafka: the message differs for broker resources.
        Some(_) if kind == ResourceKind::Broker => {
            let verb = verb.to_lowercase();
            Err(invalid_config(format!("Config value {verb} is not allowed for config key: {name}")))
        }
        _ => Err(invalid_config(format!("Can't {verb} to key {name} because its type is not LIST."))),
    }
}

fn check_resource_name(target: &Target) -> Result<(), ApiError> {
    let Target { kind, name } = target;
    match kind {
        ResourceKind::Topic if name.is_empty() => {
            Err(invalid_request("Default topic resources are not allowed."))
        }
        ResourceKind::Topic => match invalid_topic_name(name) {
            Some(reason) => Err(ApiError::new(ErrorCode::INVALID_TOPIC_EXCEPTION, reason)),
            None => Ok(()),
        },
        ResourceKind::Group if name.is_empty() => {
            Err(invalid_request("Default group resources are not allowed."))
        }
        ResourceKind::ClientMetrics if name.is_empty() => {
            Err(invalid_request("Subscription name can't be empty"))
        }
        // Replacing invalid UTF-8 can make a name longer than it was on the wire.
        ResourceKind::Group | ResourceKind::ClientMetrics if name.len() > STRING_BYTES_MAX => {
            Err(invalid_request(format!("The name is longer than {STRING_BYTES_MAX} bytes.")))
        }
        _ => Ok(()),
    }
}

fn check_client_metrics(after: &Overrides) -> Result<(), ApiError> {
    let interval_ms = client_metrics::interval_ms(after).map_err(|invalid| invalid_config(invalid.0))?;
    if !INTERVALS_MS.contains(&interval_ms) {
        return Err(invalid_request(format!(
            "Invalid value {interval_ms} for interval.ms, interval must be between 100 and 3600000 (1 hour)"
        )));
    }
    Subscription::of(after).map(drop).map_err(|invalid| invalid_config(invalid.0))
}

fn check_setting_name(kind: ResourceKind, name: &str) -> Result<(), ApiError> {
    if setting(kind, name).is_some() {
        return Ok(());
    }
    Err(match kind {
        ResourceKind::Topic => invalid_config(format!("Unknown topic config name: {name}")),
        ResourceKind::Group => invalid_config(format!("Unknown group config name: {name}")),
        ResourceKind::ClientMetrics => {
            invalid_request(format!("Unknown client metrics configuration: {name}"))
        }
        _ => invalid_request(format!(
            "{name} cannot be changed while the broker runs; set it in the broker's configuration and \
             restart the broker."
        )),
    })
}

/// Finds a dynamic setting of a resource type by name.
fn setting(kind: ResourceKind, name: &str) -> Option<Setting> {
    match kind {
        ResourceKind::Topic => topic_settings::find(name).map(|topic| topic.setting),
        ResourceKind::Group => group_settings::find(name).map(|group| group.setting),
        ResourceKind::ClientMetrics => client_metrics::find(name),
        _ => live_settings::find(name),
    }
}

/// The setting's value after the change. `None` means the default.
fn new_value(kind: ResourceKind, change: &Change, before: &Overrides) -> Result<Option<String>, ApiError> {
    let given = change.value.as_deref().unwrap_or_default();
    let value = match change.operation {
        operation::DELETE => return Ok(None),
        operation::SET => given.to_owned(),
        list => {
            let default = || setting(kind, &change.name).and_then(|setting| setting.default_text());
            let current = before.get(&change.name).or_else(default).unwrap_or_default();
            let current = current.split(',').filter(|part| !part.is_empty());
            if list == operation::APPEND {
                append_items(current, given)
            } else {
                subtract_items(current, given)
            }
            .join(",")
        }
    };
    if value.len() > STRING_BYTES_MAX {
        let name = &change.name;
        return Err(invalid_config(format!("The value of {name} is longer than {STRING_BYTES_MAX} bytes.")));
    }
    Ok(Some(value))
}

/// Appends the given items that are not yet in the list.
fn append_items<'a>(current: impl Iterator<Item = &'a str>, given: &'a str) -> Vec<&'a str> {
    let mut list: Vec<&str> = current.collect();
    let mut seen: BTreeSet<&str> = list.iter().copied().collect();
    list.extend(parts(given).filter(|part| seen.insert(part)));
    list
}

/// Removes the first occurrence of each given item, once for each time it is given.
fn subtract_items<'a>(current: impl Iterator<Item = &'a str>, given: &'a str) -> Vec<&'a str> {
    let mut times = BTreeMap::<&str, usize>::new();
    for part in parts(given) {
        *times.entry(part).or_default() += 1;
    }
    current
        .filter(|part| match times.get_mut(part) {
            Some(left) if *left > 0 => {
                *left -= 1;
                false
            }
            _ => true,
        })
        .collect()
}

// Kafka: splits as Java does. Trailing empty parts are dropped, but an empty string is one empty part.
fn parts(text: &str) -> impl Iterator<Item = &str> {
    let text = if text.is_empty() { None } else { Some(text.trim_end_matches(',')) };
    let is_empty = text == Some("");
    text.unwrap_or_default().split(',').filter(move |_| !is_empty)
}

/// The approximate size of a record in the log.
fn record_bytes(record: &MetadataRecord) -> usize {
    match record {
        MetadataRecord::Config(it) => {
            it.resource_name.len() + it.name.len() + it.value.as_ref().map_or(0, String::len)
        }
        _ => 0,
    }
}

/// Rejects all resources for exceeding the record limit. Those that already have an error keep it.
fn reject_too_many(targets: Vec<Result<Target, ApiError>>) -> Outcomes {
    let rejected = || ApiError::new(ErrorCode::POLICY_VIOLATION, TOO_MANY_RECORDS);
    targets.into_iter().map(|target| target.and_then(|_| Err(rejected()))).collect()
}

fn invalid_request(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::INVALID_REQUEST, message)
}

fn invalid_config(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::INVALID_CONFIG, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(current: &str, given: &str, appended: &str, subtracted: &str) {
        let current = || current.split(',').filter(|part| !part.is_empty());
        assert_eq!(append_items(current(), given).join(","), appended);
        assert_eq!(subtract_items(current(), given).join(","), subtracted);
    }

    #[test]
    fn only_a_directory_that_is_not_listed_is_a_new_cordon() {
        let (mut image, target) = (Image::new("c"), Target { kind: ResourceKind::Broker, name: "2".into() });
        image.apply(&config_record(&target, CORDONED_LOG_DIRS, Some("/a, /b")), 0).unwrap();
        for (name, operation, value, adds) in [
            ("2", operation::SET, "/b", false),
            ("2", operation::SET, "", false),
            ("2", operation::SUBTRACT, "/c", false),
            ("2", operation::SET, "/a,/c", true),
            ("2", operation::APPEND, "*", true),
            ("3", operation::SET, "/a", true),
        ] {
            let changes =
                vec![Change { name: CORDONED_LOG_DIRS.into(), operation, value: Some(value.into()) }];
            let resource =
                ResourceChanges { kind: target.kind.code(), name: name.into(), changes, replaces_all: false };
            assert_eq!(resource.adds_cordons(&image), adds, "{resource:?}");
        }
    }

    #[test]
    fn append_and_subtract_match_kafka() {
        check("a", "b", "a,b", "a");
        check("a,b", "b,c,c", "a,b,c", "a");
        check("a,b", " b", "a,b, b", "a,b");
        check("a,a,b,a", "a,a", "a,a,b,a", "b,a");
        check("a", "", "a,", "a");
        check("a", ",", "a", "a");
        check("a", "b,,c,,", "a,b,,c", "a");
        check("", "x", "x", "");
    }
}

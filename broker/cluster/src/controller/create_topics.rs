//! CreateTopics: validates names, configs, counts and manual assignments, and places replicas.

use std::collections::BTreeSet;

use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use protocol::messages::create_topics_response::{CreatableTopicConfigs, CreatableTopicResult};
use protocol::messages::{
    ClearElrRecord, ConfigRecord, CreateTopicsRequest, CreateTopicsResponse, TopicRecord,
};
use settings::setting::Value;
use settings::tiering_settings;
use settings::topic_settings::{self, TOPIC_SETTINGS};

use super::topic_name::{CLUSTER_METADATA, collides_with_broker_files, collision_key};
use super::{
    ApiError, Controller, DirPlacement, RECORDS_MAX, TOO_MANY_RECORDS, invalid_topic_name, placement,
};
use crate::machine::Decision;
use crate::metadata::features::ELIGIBLE_LEADER_REPLICAS;
use crate::metadata::{Layers, MetadataRecord, Overrides, ResourceKind, Source};
use crate::quota::Mutations;
use crate::write_caching;

/// The replicas of a new topic in a cluster that grew from a single node, which `cluster grow` gives the others.
const GROWN_REPLICAS: usize = 3;

/// The topics to create. Each succeeds or fails on its own.
#[derive(Clone, Debug)]
pub struct CreateTopics {
    pub request: CreateTopicsRequest,
    /// Fresh random ids, one for each topic of the request.
    pub topic_ids: Vec<Uuid>,
    /// The seed for replica placement.
    pub random: u64,
}

/// The records and the result for a topic that passed validation.
struct NewTopic {
    records: Vec<MetadataRecord>,
    result: CreatableTopicResult,
}

/// Replicas by partition index.
type Assignments = Vec<Vec<i32>>;

impl CreateTopics {}

impl Controller {
    pub fn create_topics(
        &self,
        command: &CreateTopics,
        mutations: &mut Mutations,
    ) -> Decision<MetadataRecord, CreateTopicsResponse> {
        let CreateTopics { request, topic_ids, random } = command;
        assert!(topic_ids.len() >= request.topics.len(), "each topic needs an id");
        // Kafka: an expired deadline is reported before any validation.
        if request.timeout_ms <= 0 {
            return reject_all(request, &ApiError::from_code(ErrorCode::REQUEST_TIMED_OUT));
        }
        let (unique, invalid_results) = split(request);
        if self.requested_partition_count(&unique) > RECORDS_MAX as i64 {
            let message = "Excessively large number of partitions per request.";
            return reject_all(request, &ApiError::new(ErrorCode::POLICY_VIOLATION, message));
        }
        let mut records = Vec::new();
        let mut topics = Vec::with_capacity(request.topics.len());
        let mut dirs = DirPlacement::new(self);
        for (at, topic) in unique {
            let created = self.create_topic(topic, topic_ids[at], random.wrapping_add(at as u64), &mut dirs);
            let within_quota = created.and_then(|created| {
                let partitions = created.result.num_partitions as usize;
                mutations.take(partitions).map(|()| created).map_err(ApiError::from_code)
            });
            match within_quota {
                Ok(created) => {
                    records.extend(created.records);
                    topics.push(created.result);
                }
                Err(rejected) => topics.push(rejection(&topic.name, rejected)),
            }
        }
        if records.len() > RECORDS_MAX {
            return reject_all(request, &ApiError::new(ErrorCode::POLICY_VIOLATION, TOO_MANY_RECORDS));
        }
        topics.extend(invalid_results);
        if request.validate_only {
            records.clear();
        }
        let throttle_time_ms = mutations.throttle_time_ms();
        Decision { records, reply: CreateTopicsResponse { throttle_time_ms, topics } }
    }

    fn requested_partition_count(&self, topics: &[(usize, &CreatableTopic)]) -> i64 {
        let count =
            |(_, topic): &(usize, &CreatableTopic)| match (topic.assignments.len(), topic.num_partitions) {
                (0, -1) => i64::from(self.settings.num_partitions),
                (0, count) => i64::from(count.max(0)),
                (assigned, _) => assigned as i64,
            };
        topics.iter().map(count).sum()
    }

    fn create_topic(
        &self,
        topic: &CreatableTopic,
        id: Uuid,
        random: u64,
        dirs: &mut DirPlacement<'_>,
    ) -> Result<NewTopic, ApiError> {
        self.check_name(&topic.name)?;
        let overrides = self.check_configs(topic)?;
        let assignments = self.assign(topic, random)?;
        let name = topic.name.clone();
        let mut records = vec![MetadataRecord::Topic(TopicRecord { name, topic_id: id })];
        records.extend(config_records(topic));
        if overrides.get("min.insync.replicas").is_some() && self.image.feature(ELIGIBLE_LEADER_REPLICAS) > 0
        {
            let topic_name = topic.name.clone();
            records.push(MetadataRecord::ClearElr(ClearElrRecord { topic_name }));
        }
        for (index, replicas) in (0..).zip(&assignments) {
            let partition = self.new_partition(index, id, replicas, dirs);
            records.push(partition.expect("an active replica was assigned"));
        }
        let result = CreatableTopicResult {
            name: topic.name.clone(),
            topic_id: id,
            num_partitions: assignments.len() as i32,
            replication_factor: assignments[0].len() as i16,
            error_message: None,
            configs: Some(self.effective_configs(&overrides)),
            ..CreatableTopicResult::default()
        };
        Ok(NewTopic { records, result })
    }

    fn check_name(&self, name: &str) -> Result<(), ApiError> {
        if self.image.topics.by_name(name).is_some() {
            let message = format!("Topic '{name}' already exists.");
            return Err(ApiError::new(ErrorCode::TOPIC_ALREADY_EXISTS, message));
        }
        if let Some(reason) = invalid_topic_name(name) {
            return Err(ApiError::new(ErrorCode::INVALID_TOPIC_EXCEPTION, reason));
        }
        if collides_with_broker_files(name) {
            let message = format!("Topic name is invalid: '{name}' is reserved for files of the broker");
            return Err(ApiError::new(ErrorCode::INVALID_TOPIC_EXCEPTION, message));
        }
        if let Some(unified) = collision_key(name)
            && let Some(existing) = self.colliding_names.get(&*unified).and_then(|names| names.first())
        {
            let message = format!("Topic '{name}' collides with existing topic: {existing}");
            return Err(ApiError::new(ErrorCode::INVALID_TOPIC_EXCEPTION, message));
        }
        Ok(())
    }

    /// Validates the topic's configs and returns them.
    fn check_configs(&self, topic: &CreatableTopic) -> Result<Overrides, ApiError> {
        let rejected = |message: String| Err(ApiError::new(ErrorCode::INVALID_CONFIG, message));
        let nulls: Vec<&str> =
            topic.configs.iter().filter(|it| it.value.is_none()).map(|it| it.name.as_str()).collect();
        if !nulls.is_empty() {
            return rejected(format!("Null value not supported for topic configs: {}", nulls.join(",")));
        }
        // Order: check names before collecting values, so that unknown settings use no memory.
        if let Some(unknown) = topic.configs.iter().find(|it| topic_settings::find(&it.name).is_none()) {
            return rejected(format!("Unknown topic config name: {}", unknown.name));
        }
        // Kafka: if a setting is repeated, the last value wins.
        let mut overrides = Overrides::default();
        for config in &topic.configs {
            overrides.set(&config.name, config.value.as_deref().expect("null values were rejected above"));
        }
        self.check_overrides(&overrides)?;
        write_caching::check(&topic.name, &overrides)
            .map_err(|message| ApiError::new(ErrorCode::INVALID_CONFIG, message))?;
        self.check_new_validation(&Overrides::default(), &overrides)?;
        Ok(overrides)
    }

    /// Validates a topic's config overrides.
    pub(super) fn check_overrides(&self, overrides: &Overrides) -> Result<(), ApiError> {
        let rejected = |message: String| Err(ApiError::new(ErrorCode::INVALID_CONFIG, message));
        if let Some((unknown, _)) = overrides.iter().find(|(name, _)| topic_settings::find(name).is_none()) {
            return rejected(format!("Unknown topic config name: {unknown}"));
        }
        for topic in TOPIC_SETTINGS {
            if let Some(Err(invalid)) =
                overrides.get(topic.setting.name).map(|text| topic.setting.parse(text))
            {
                return rejected(invalid.0);
            }
        }
        self.check_combined(overrides)
    }

    /// Checks the constraints that involve several settings.
    fn check_combined(&self, overrides: &Overrides) -> Result<(), ApiError> {
        let layers = self.layers(overrides);
        let value = |name: &str| -> Option<Value> {
            let topic = topic_settings::find(name).expect("the setting is in TOPIC_SETTINGS");
            topic.setting.parse(&layers.resolve(topic).0?).ok()
        };
        let lag = |name: &str| value(name).and_then(|value| value.as_i64());
        if let (Some(min), Some(max)) = (lag("min.compaction.lag.ms"), lag("max.compaction.lag.ms"))
            && min > max
        {
            let message = format!(
                "conflict topic config setting min.compaction.lag.ms ({min}) > max.compaction.lag.ms ({max})"
            );
            return Err(ApiError::new(ErrorCode::INVALID_CONFIG, message));
        }
        tiering_settings::check(&layers)
            .map_err(|invalid| ApiError::new(ErrorCode::INVALID_CONFIG, invalid.0))
    }

    fn layers<'a>(&'a self, overrides: &'a Overrides) -> Layers<'a> {
        Layers {
            own: Some(overrides),
            ..self.image.topic_layers("", self.settings.node_id, &self.settings.statics)
        }
    }

    fn assign(&self, topic: &CreatableTopic, random: u64) -> Result<Assignments, ApiError> {
        if !topic.assignments.is_empty() {
            return self.assign_manually(topic);
        }
        if topic.replication_factor < -1 || topic.replication_factor == 0 {
            let message = "Replication factor must be larger than 0, or -1 to use the default value.";
            return Err(ApiError::new(ErrorCode::INVALID_REPLICATION_FACTOR, message));
        }
        if topic.num_partitions < -1 || topic.num_partitions == 0 {
            let message = "Number of partitions was set to an invalid non-positive value.";
            return Err(ApiError::new(ErrorCode::INVALID_PARTITIONS, message));
        }
        let or_default = |requested: i32, default: i32| if requested == -1 { default } else { requested };
        let count = or_default(topic.num_partitions, self.settings.num_partitions);
        let factor = match topic.replication_factor {
            -1 => self.default_replication_factor(),
            requested => requested,
        };
        self.place(count as usize, factor, random).map_err(|reason| {
            let message = format!("Unable to replicate the partition {factor} time(s): {reason}");
            ApiError::new(ErrorCode::INVALID_REPLICATION_FACTOR, message)
        })
    }

    fn default_replication_factor(&self) -> i16 {
        let has_grown = self.voters.iter().any(|id| *id != self.settings.node_id);
        let replicas = if has_grown { self.image.brokers.len().clamp(1, GROWN_REPLICAS) } else { 1 };
        self.settings.default_replication_factor.unwrap_or(replicas as i16)
    }

    /// Places the replicas of new partitions, each with at least one that can lead.
    pub(super) fn place(&self, count: usize, factor: i16, random: u64) -> Result<Assignments, String> {
        placement::place(self.image.brokers.values(), count, factor, random)
    }

    fn assign_manually(&self, topic: &CreatableTopic) -> Result<Assignments, ApiError> {
        let both = |what: &str| {
            let message =
                format!("A manual partition assignment was specified, but {what} was not set to -1.");
            Err(ApiError::new(ErrorCode::INVALID_REQUEST, message))
        };
        if topic.replication_factor != -1 {
            return both("replication factor");
        }
        if topic.num_partitions != -1 {
            return both("numPartitions");
        }
        let rejected = |message: String| Err(ApiError::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, message));
        let mut factor = None;
        let mut seen = BTreeSet::new();
        for CreatableReplicaAssignment { partition_index, broker_ids } in &topic.assignments {
            if !seen.insert(*partition_index) {
                return rejected(format!(
                    "Found multiple manual partition assignments for partition {partition_index}"
                ));
            }
            self.check_replicas(*partition_index, broker_ids, factor)?;
            factor = Some(broker_ids.len());
        }
        if !seen.iter().copied().eq(0..seen.len() as i32) {
            return rejected("partitions should be a consecutive 0-based integer sequence".to_owned());
        }
        let mut assignments = topic.assignments.clone();
        assignments.sort_by_key(|it| it.partition_index);
        Ok(assignments.into_iter().map(|it| it.broker_ids).collect())
    }

    /// Checks that a manual assignment lists distinct, registered brokers, and that those without a `current`
    /// replica accept one.
    pub(super) fn check_replica_list(&self, replicas: &[i32], current: &[i32]) -> Result<(), ApiError> {
        let rejected = |message: String| Err(ApiError::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, message));
        if replicas.is_empty() {
            return rejected("The manual partition assignment includes an empty replica list.".to_owned());
        }
        let mut sorted = replicas.to_vec();
        sorted.sort_unstable();
        for (at, id) in sorted.iter().enumerate() {
            if !self.image.brokers.contains_key(id) {
                return rejected(format!(
                    "The manual partition assignment includes broker {id}, but no such broker is registered."
                ));
            }
            if !current.contains(id) && !self.image.brokers[id].has_uncordoned_dir() {
                return rejected(format!(
                    "The manual partition assignment includes broker {id}, but all its log directories are cordoned."
                ));
            }
            if at > 0 && sorted[at - 1] == *id {
                return rejected(format!(
                    "The manual partition assignment includes the broker {id} more than once."
                ));
            }
        }
        Ok(())
    }

    /// Validates a new partition's assignment. `factor` is the replica count of the preceding partitions.
    pub(super) fn check_replicas(
        &self,
        partition: i32,
        replicas: &[i32],
        factor: Option<usize>,
    ) -> Result<(), ApiError> {
        let rejected = |message: String| Err(ApiError::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, message));
        self.check_replica_list(replicas, &[])?;
        if let Some(factor) = factor.filter(|&factor| factor != replicas.len()) {
            return rejected(format!(
                "The manual partition assignment includes a partition with {} replica(s), but this is not consistent \
                 with previous partitions, which have {factor} replica(s).",
                replicas.len()
            ));
        }
        if !replicas.iter().any(|id| self.image.brokers[id].is_active()) {
            return rejected(format!(
                "All brokers specified in the manual partition assignment for partition {partition} are fenced or in \
                 controlled shutdown."
            ));
        }
        Ok(())
    }

    /// Every config of a new topic with its source, sorted by name.
    fn effective_configs(&self, overrides: &Overrides) -> Vec<CreatableTopicConfigs> {
        let layers = self.layers(overrides);
        let mut configs: Vec<CreatableTopicConfigs> = TOPIC_SETTINGS
            .iter()
            .filter_map(|topic| {
                let (value, source) = layers.resolve(topic);
                // Kafka: returns the value as it was written, not normalized.
                let value = value.map(std::borrow::Cow::into_owned);
                (!topic.is_internal || source != Source::Default).then(|| CreatableTopicConfigs {
                    name: topic.setting.name.to_owned(),
                    value,
                    read_only: false,
                    config_source: source.code(),
                    is_sensitive: false,
                })
            })
            .collect();
        configs.sort_by(|a, b| a.name.cmp(&b.name));
        configs
    }
}

/// Returns the topics to create with their indexes in the request, and error results for duplicate or
/// reserved names.
fn split(request: &CreateTopicsRequest) -> (Vec<(usize, &CreatableTopic)>, Vec<CreatableTopicResult>) {
    let mut names = BTreeSet::new();
    let mut duplicates = BTreeSet::new();
    for topic in &request.topics {
        if !names.insert(topic.name.as_str()) {
            duplicates.insert(topic.name.as_str());
        }
    }
    let is_good = |(_, topic): &(usize, &CreatableTopic)| {
        topic.name != CLUSTER_METADATA && !duplicates.contains(topic.name.as_str())
    };
    let unique = request.topics.iter().enumerate().filter(is_good).collect();
    let rejected = |message: &str| ApiError::new(ErrorCode::INVALID_REQUEST, message);
    let mut invalid_results: Vec<_> =
        duplicates.iter().map(|name| rejection(name, rejected("Duplicate topic name."))).collect();
    if names.contains(CLUSTER_METADATA) && !duplicates.contains(CLUSTER_METADATA) {
        let message = format!("Creation of internal topic {CLUSTER_METADATA} is prohibited.");
        invalid_results.push(rejection(CLUSTER_METADATA, rejected(&message)));
    }
    (unique, invalid_results)
}

/// One record per setting, with its last value in the request.
fn config_records(topic: &CreatableTopic) -> Vec<MetadataRecord> {
    let mut seen = BTreeSet::new();
    let last = topic.configs.iter().rev().filter(|config| seen.insert(config.name.as_str()));
    let mut records: Vec<MetadataRecord> = last
        .map(|config| {
            MetadataRecord::Config(ConfigRecord {
                resource_type: ResourceKind::Topic.code(),
                resource_name: topic.name.clone(),
                name: config.name.clone(),
                value: config.value.clone(),
            })
        })
        .collect();
    records.reverse();
    records
}

fn reject_all(
    request: &CreateTopicsRequest,
    rejected: &ApiError,
) -> Decision<MetadataRecord, CreateTopicsResponse> {
    let topics = request.topics.iter().map(|topic| rejection(&topic.name, rejected.clone())).collect();
    Decision::reply_only(CreateTopicsResponse { topics, ..CreateTopicsResponse::default() })
}

fn rejection(name: &str, rejected: ApiError) -> CreatableTopicResult {
    CreatableTopicResult {
        name: name.to_owned(),
        error_code: rejected.code.0,
        error_message: rejected.message,
        ..CreatableTopicResult::default()
    }
}

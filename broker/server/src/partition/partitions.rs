//! The partitions that this core owns, with their topic settings and log directories. A partition is created
//! on first use and dropped when its topic is deleted.

use std::cell::{Ref, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use cluster::data_dirs::member::denotes;
use cluster::metadata::topics::directory;
use cluster::metadata::{Image, NO_LEADER, Partition as PartitionState};
use foldhash::fast::FixedState;
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use reactor::{budget, host};
use storage::disk::Class;
use storage::log::LogIdentity;
use storage::wait::Lock;

use super::Partition;
use super::append::sequence_gaps::RefusedBatches;
use super::log_dir::LogDir;
use super::log_dir::commit_logs::Leftovers;
use super::settings::TopicSettings;
use crate::context::CoreContext;
use crate::placement::PartitionId;
use crate::workload::ENTRIES_PER_CHECK;

pub(crate) mod detached;
pub(crate) mod stored_replicas;
pub(crate) mod transfer;
pub(crate) mod usage;

use detached::DetachedTopics;

/// The fixed hash seed makes iteration order deterministic; it is safe because only the controller chooses
/// topic ids.
type PartitionMap = HashMap<PartitionId, Rc<Partition>, FixedState>;

/// One core's replicas and where they are stored.
pub(crate) struct Partitions {
    context: Rc<CoreContext>,
    /// The replicas that have been used since startup.
    created: RefCell<PartitionMap>,
    pub(crate) detached: DetachedTopics,
    /// Topic settings, each computed on the first use of one of the topic's partitions.
    settings_by_topic: RefCell<HashMap<Uuid, Rc<TopicSettings>>>,
    /// The log directories; those that hold partitions come first.
    pub(crate) log_dirs: Vec<Rc<LogDir>>,
    /// The actual log directory of each partition whose directory is missing or wrong in the metadata image.
    pub(crate) directory_overrides: RefCell<Arc<HashMap<PartitionId, Uuid>>>,
    /// Held while a large DescribeLogDirs response is built, which may wait for a disk.
    pub(crate) listing_lock: Lock,
    pub(crate) refused_batches: Rc<RefusedBatches>,
}

impl Partitions {
    pub(crate) fn new(context: Rc<CoreContext>, log_dirs: Vec<Rc<LogDir>>) -> Self {
        let (created, detached, settings_by_topic, directory_overrides, listing_lock) = Default::default();
        Self {
            context,
            created,
            detached,
            settings_by_topic,
            log_dirs,
            directory_overrides,
            listing_lock,
            refused_batches: Rc::default(),
        }
    }

    /// Call when a partition, created or not, is taken over from another leader or an earlier run.
    pub(crate) fn record_takeover(&self, id: PartitionId) {
        self.refused_batches.record_interruption(id, Duration::from_nanos(host().now_ns()));
    }

    /// What the commit logs of earlier runs hold for this core's partitions.
    pub(crate) fn leftovers(&self) -> &Leftovers {
        &self.log_dirs[0].commit_logs.leftovers
    }

    /// The partitions that have been created. Do not hold the result across an await.
    pub(crate) fn created(&self) -> Ref<'_, PartitionMap> {
        self.created.borrow()
    }

    /// Visits the created partitions in steps, between which other tasks run. Those that are created or
    /// removed meanwhile may be left out.
    pub(crate) async fn visit_in_steps(&self, mut visit: impl FnMut(&Rc<Partition>)) {
        const PARTITIONS_PER_STEP: usize = 64;
        let ids: Vec<PartitionId> = self.created().keys().copied().collect();
        for (step, ids) in ids.chunks(PARTITIONS_PER_STEP).enumerate() {
            if step > 0 {
                host().yield_as(Class::Background).await;
            }
            ids.iter().filter_map(|id| self.existing(*id)).for_each(|partition| visit(&partition));
        }
    }

    /// Like [`Self::visit_in_steps`], for work that a busy core must not put off: it yields only when the
    /// budget is spent.
    pub(crate) async fn scan(&self, visit: &mut dyn FnMut(&Rc<Partition>)) {
        let ids: Vec<PartitionId> = self.created().keys().copied().collect();
        for ids in ids.chunks(ENTRIES_PER_CHECK) {
            budget::yield_if_spent().await;
            ids.iter().filter_map(|id| self.existing(*id)).for_each(|partition| visit(&partition));
        }
    }

    /// Returns a partition if it has been created.
    pub(crate) fn existing(&self, id: PartitionId) -> Option<Rc<Partition>> {
        self.created.borrow().get(&id).cloned()
    }

    pub(crate) fn remove(&self, id: PartitionId) {
        let removed = self.created.borrow_mut().remove(&id);
        removed.inspect(|it| it.is_removed.set(true));
    }

    /// Returns a partition that this core owns, creating it on first use if the image has it. A task that has
    /// kept the id across an await may find that the partition has moved, and gets NOT_LEADER_OR_FOLLOWER.
    #[inline]
    pub(crate) fn get(&self, id: PartitionId) -> Result<Rc<Partition>, ErrorCode> {
        if let Some(partition) = self.created().get(&id) {
            let is_offline = partition.log_dir.borrow().health.is_offline();
            return if is_offline { Err(ErrorCode::KAFKA_STORAGE_ERROR) } else { Ok(partition.clone()) };
        }
        self.get_new(id)
    }

    #[cold]
    fn get_new(&self, id: PartitionId) -> Result<Rc<Partition>, ErrorCode> {
        if self.detached.contains(id) {
            return Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        }
        // A partition that the image lacks has no override, so its owner is unknown.
        if self.context.owner(id) != self.context.core && self.context.partition_state(id).is_some() {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        let partition = Rc::new(self.create_partition(id, None)?);
        self.created.borrow_mut().insert(id, partition.clone());
        Ok(partition)
    }

    /// `log_dir` is where the replica is stored, if the caller knows.
    fn create_partition(&self, id: PartitionId, log_dir: Option<Rc<LogDir>>) -> Result<Partition, ErrorCode> {
        let image = self.context.image.borrow();
        // Kafka: the topic existed when the request arrived, so a lookup by id gets the same error as one by
        // name.
        let topic = image.topics.by_id(id.topic).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        let partition_state = topic.partition(id.index).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        let dir = LogIdentity { topic: topic.name.to_string(), partition: id.index, topic_id: id.topic };
        let settings = self.settings_of(&image, id.topic, &topic.name);
        if self.context.is_cluster_member()
            && !partition_state.replicas.contains(&self.context.config.node_id)
        {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        let log_dir = log_dir
            .or_else(|| self.log_dir_of(id, partition_state))
            .ok_or_else(|| self.offline_error(partition_state))?;
        let known = log_dir.catalogue.entry(&dir);
        let refused = self.refused_batches.clone();
        let partition = Partition::new(dir, partition_state.leader_epoch, settings, known, log_dir, refused);
        if self.context.is_cluster_member() {
            partition.init_role(
                partition_state,
                self.context.config.node_id,
                &self.context.image,
                self.context.config.replication.lag_max_ms,
            );
        }
        Ok(partition)
    }

    /// Returns the error for a replica whose log directory is unavailable. Kafka: a directory that failed at
    /// runtime gives a storage error; a replica that startup did not find merely has no leader.
    fn offline_error(&self, partition_state: &PartitionState) -> ErrorCode {
        let directory = partition_state.directory_of(self.context.config.node_id);
        let has_failed = self.log_dirs.iter().any(|log_dir| Some(log_dir.id()) == directory);
        match partition_state.leader {
            NO_LEADER if !has_failed => ErrorCode::NOT_LEADER_OR_FOLLOWER,
            _ => ErrorCode::KAFKA_STORAGE_ERROR,
        }
    }

    /// Returns the cached settings that all partitions of a topic share.
    pub(crate) fn settings_of(&self, image: &Image, id: Uuid, name: &str) -> Rc<TopicSettings> {
        let mut known = self.settings_by_topic.borrow_mut();
        known
            .entry(id)
            .or_insert_with(|| Rc::new(TopicSettings::of(image, &self.context.config, name)))
            .clone()
    }

    /// Returns a topic's settings, if the image has the topic.
    pub(crate) fn topic_settings(&self, id: Uuid) -> Option<Rc<TopicSettings>> {
        let image = self.context.image.borrow();
        let topic = image.topics.by_id(id)?;
        Some(self.settings_of(&image, id, &topic.name))
    }

    pub(crate) fn forget_topic_settings(&self, id: Uuid) {
        self.settings_by_topic.borrow_mut().remove(&id);
    }

    /// Applies the current settings to a topic's partitions.
    pub(crate) fn reload_topic_settings(&self, image: &Image, name: &str) {
        let Some(topic) = image.topics.by_name(name) else { return };
        self.forget_topic_settings(topic.id);
        for partition_state in topic.partitions() {
            if let Some(partition) =
                self.existing(PartitionId { topic: topic.id, index: partition_state.index })
            {
                partition.apply_settings(self.settings_of(image, topic.id, &topic.name));
            }
        }
    }

    /// Applies the current settings to all partitions, after a broker config has changed.
    pub(crate) fn reload_all_settings(&self, image: &Image) {
        self.settings_by_topic.borrow_mut().clear();
        for (id, partition) in self.created().iter() {
            partition.apply_settings(self.settings_of(image, id.topic, &partition.dir.topic));
        }
    }

    /// Like [`Self::log_dir_of`], looking the partition up in the image.
    pub(crate) fn log_dir(&self, id: PartitionId) -> Option<Rc<LogDir>> {
        let image = self.context.image.borrow();
        self.log_dir_of(id, image.topics.by_id(id.topic)?.partition(id.index)?)
    }

    /// Returns the log directory that stores a partition; `None` if that directory is missing or offline.
    pub(crate) fn log_dir_of(&self, id: PartitionId, partition_state: &PartitionState) -> Option<Rc<LogDir>> {
        let found = self.directory_overrides.borrow().get(&id).copied();
        let directory = found.or_else(|| partition_state.directory_of(self.context.config.node_id))?;
        let log_dir = match directory {
            // These are used with a single log directory, and by metadata versions without directory
            // assignments.
            directory::MIGRATING | directory::UNASSIGNED => {
                let log_dir_count =
                    self.log_dirs.iter().filter(|log_dir| log_dir.location.is_log_dir).count().max(1);
                self.log_dirs.get(id.index.unsigned_abs() as usize % log_dir_count)
            }
            _ => self.log_dirs.iter().find(|log_dir| denotes(directory, log_dir.id())),
        };
        log_dir.filter(|log_dir| !log_dir.health.is_offline()).cloned()
    }

    pub(crate) fn clear_directory_override(&self, id: PartitionId) {
        let mut overrides = self.directory_overrides.borrow_mut();
        if overrides.contains_key(&id) {
            Arc::make_mut(&mut overrides).remove(&id);
        }
    }

    /// Expires idempotent producers that have been idle for `producer.id.expiration.ms`.
    pub(crate) async fn expire_producers(&self) {
        let now_ms = host().wall_ms();
        let mut unfinished = Vec::new();
        let mut start = |it: &Rc<Partition>| {
            unfinished.extend(it.log().and_then(|log| Some((log.expire_producers(i64::MIN, now_ms)?, log))));
        };
        self.scan(&mut start).await;
        while let Some((from_id, log)) = unfinished.pop() {
            budget::yield_if_spent().await;
            unfinished.extend(log.expire_producers(from_id, now_ms).map(|next_id| (next_id, log)));
        }
    }
}

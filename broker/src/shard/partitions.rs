//! Looks up the partitions that this core owns. A partition is created on first use and dropped when its
//! topic is deleted.

use std::rc::Rc;

use cluster::controller::is_internal_topic;
use cluster::data_dirs::member::denotes;
use cluster::metadata::topics::directory;
use cluster::metadata::{Image, NO_LEADER, Partition as PartitionState};
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::leader_hint::CurrentLeader;
use protocol::topic_key::TopicKey;
use reactor::host;
use storage::disk::Class;
use storage::log::LogIdentity;

use super::{PartitionId, Shard};
use crate::partition::Partition;
use crate::partition::log_dir::LogDir;
use crate::partition::settings::TopicSettings;
use crate::promise::{Promised, promise};

impl Shard {
    /// Returns the core that owns a partition.
    pub(crate) fn owner(&self, id: PartitionId) -> usize {
        super::placement::owner(id, self.cores)
    }

    /// Looks up a partition's id by topic name, whichever core owns it.
    pub(crate) fn partition_id(&self, topic: &str, index: i32) -> Result<PartitionId, ErrorCode> {
        let image = self.image.borrow();
        let found = image.topics.by_name(topic).filter(|topic| topic.partition(index).is_some());
        found.map_or(Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION), |topic| {
            Ok(PartitionId { topic: topic.id, index })
        })
    }

    /// Returns a partition's state in the metadata image.
    pub(super) fn partition_state(&self, id: PartitionId) -> Option<PartitionState> {
        self.image.borrow().topics.by_id(id.topic)?.partition(id.index).cloned()
    }

    /// Returns the identity of a partition's log, if the image has its topic.
    pub(crate) fn log_identity(&self, id: PartitionId) -> Option<LogIdentity> {
        let topic = self.image.borrow().topics.by_id(id.topic)?.name.to_string();
        Some(LogIdentity { topic, partition: id.index, topic_id: id.topic })
    }

    /// Looks up a partition as Produce and Fetch identify it, by topic name or id.
    pub(crate) fn find_partition(&self, topic: TopicKey<'_>, index: i32) -> Result<PartitionId, ErrorCode> {
        match topic {
            TopicKey::Name(name) => match std::str::from_utf8(name) {
                Ok(name) => self.partition_id(name, index),
                Err(_) => Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
            },
            TopicKey::Id(id) => {
                let image = self.image.borrow();
                let topic = image.topics.by_id(id).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
                let found = topic.partition(index).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
                found.map(|_| PartitionId { topic: id, index })
            }
        }
    }

    /// Whether a topic is internal, so that only brokers write to it.
    pub(crate) fn is_internal(&self, topic: TopicKey<'_>) -> bool {
        match topic {
            TopicKey::Name(name) => {
                name.starts_with(b"__") && std::str::from_utf8(name).is_ok_and(is_internal_topic)
            }
            TopicKey::Id(id) => {
                let image = self.image.borrow();
                image.topics.by_id(id).is_some_and(|topic| is_internal_topic(&topic.name))
            }
        }
    }

    /// Returns a partition that this core owns, creating it on first use if the image has it.
    pub(crate) fn partition(&self, id: PartitionId) -> Result<Rc<Partition>, ErrorCode> {
        assert_eq!(self.owner(id), self.core, "a partition is accessed only on the core that owns it");
        if let Some(partition) = self.partitions.borrow().get(&id) {
            let is_offline = partition.log_dir().is_offline.get();
            return if is_offline { Err(ErrorCode::KAFKA_STORAGE_ERROR) } else { Ok(partition.clone()) };
        }
        let partition = Rc::new(self.create_partition(id)?);
        self.partitions.borrow_mut().insert(id, partition.clone());
        Ok(partition)
    }

    fn create_partition(&self, id: PartitionId) -> Result<Partition, ErrorCode> {
        let image = self.image.borrow();
        // Kafka: the topic existed when the request arrived, so a lookup by id gets the same error as one by
        // name.
        let topic = image.topics.by_id(id.topic).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        let partition_state = topic.partition(id.index).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        let dir = LogIdentity { topic: topic.name.to_string(), partition: id.index, topic_id: id.topic };
        let settings = self.settings_of(&image, id.topic, &topic.name);
        if self.config.membership.is_some() && !partition_state.replicas.contains(&self.config.node_id) {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        let log_dir =
            self.log_dir_of(id, partition_state).ok_or_else(|| self.offline_error(partition_state))?;
        let known = log_dir.entries.borrow().get(&dir.directory()).cloned();
        let partition = Partition::new(dir, partition_state.leader_epoch, settings, known, log_dir);
        if self.config.membership.is_some() {
            partition.init_role(
                partition_state,
                self.config.node_id,
                &self.image,
                self.config.replication.lag_max_ms,
            );
        }
        Ok(partition)
    }

    /// Returns the error for a replica whose log directory is unavailable. Kafka: a directory that failed at
    /// runtime gives a storage error; a replica that startup did not find merely has no leader.
    fn offline_error(&self, partition_state: &PartitionState) -> ErrorCode {
        let directory = partition_state.directory_of(self.config.node_id);
        let has_failed = self.log_dirs.iter().any(|log_dir| Some(log_dir.directory_id.get()) == directory);
        match partition_state.leader {
            NO_LEADER if !has_failed => ErrorCode::NOT_LEADER_OR_FOLLOWER,
            _ => ErrorCode::KAFKA_STORAGE_ERROR,
        }
    }

    /// Counts this core's partitions that have no leader.
    pub(super) fn offline_partitions(&self) -> usize {
        let image = self.image.borrow();
        let indexes = image.topics.iter().flat_map(|topic| {
            let leaderless = topic.partitions().iter().filter(|partition| partition.leader == NO_LEADER);
            leaderless.map(|partition| PartitionId { topic: topic.id, index: partition.index })
        });
        indexes.filter(|id| self.owner(*id) == self.core).count()
    }

    /// Returns a partition's current leader, for a client that sent its request to the wrong broker.
    pub(crate) fn current_leader(&self, topic: TopicKey<'_>, index: i32) -> Option<CurrentLeader> {
        let id = self.find_partition(topic, index).ok()?;
        let image = self.image.borrow();
        let partition = image.topics.by_id(id.topic)?.partition(id.index)?;
        Some(CurrentLeader { leader_id: partition.leader, leader_epoch: partition.leader_epoch })
    }

    /// Returns the cached settings that all partitions of a topic share.
    pub(super) fn settings_of(&self, image: &Image, id: Uuid, name: &str) -> Rc<TopicSettings> {
        let mut known = self.topic_settings.borrow_mut();
        known.entry(id).or_insert_with(|| Rc::new(TopicSettings::of(image, &self.config, name))).clone()
    }

    /// Returns a topic's settings, if the image has the topic.
    pub(crate) fn topic_settings(&self, id: Uuid) -> Option<Rc<TopicSettings>> {
        let image = self.image.borrow();
        let topic = image.topics.by_id(id)?;
        Some(self.settings_of(&image, id, &topic.name))
    }

    /// Like [`Shard::log_dir_of`], looking the partition up in the image.
    pub(crate) fn log_dir(&self, id: PartitionId) -> Option<Rc<LogDir>> {
        let image = self.image.borrow();
        self.log_dir_of(id, image.topics.by_id(id.topic)?.partition(id.index)?)
    }

    /// Returns the log directory that stores a partition; `None` if that directory is missing or offline.
    pub(super) fn log_dir_of(&self, id: PartitionId, partition_state: &PartitionState) -> Option<Rc<LogDir>> {
        let found = self.directory_overrides.borrow().get(&id).copied();
        let directory = found.or_else(|| partition_state.directory_of(self.config.node_id))?;
        let log_dir = match directory {
            // These are used with a single log directory, and by metadata versions without directory
            // assignments.
            directory::MIGRATING | directory::UNASSIGNED => {
                let log_dir_count =
                    self.log_dirs.iter().filter(|log_dir| log_dir.location.is_log_dir).count().max(1);
                self.log_dirs.get(id.index.unsigned_abs() as usize % log_dir_count)
            }
            _ => self.log_dirs.iter().find(|log_dir| denotes(directory, log_dir.directory_id.get())),
        };
        log_dir.filter(|log_dir| !log_dir.is_offline.get()).cloned()
    }

    /// Detaches all partitions, opened or not, of a topic that is about to be removed, so that no request
    /// reaches them.
    pub(super) fn detach_topic(self: &Rc<Self>, topic: Uuid) -> Vec<Rc<Partition>> {
        let indexes: Vec<i32> = match self.image.borrow().topics.by_id(topic) {
            Some(topic) => topic.partitions().iter().map(|partition| partition.index).collect(),
            None => return Vec::new(),
        };
        let ids = indexes.into_iter().map(|index| PartitionId { topic, index });
        let owned = ids.filter(|id| self.owner(*id) == self.core);
        let detached = owned.filter_map(|id| self.detach_partition(id)).collect();
        self.topic_settings.borrow_mut().remove(&topic);
        detached
    }

    /// Detaches one partition. Returns `None` if its log directory has failed or is gone.
    pub(super) fn detach_partition(&self, id: PartitionId) -> Option<Rc<Partition>> {
        let partition = self.partition(id);
        self.partitions.borrow_mut().remove(&id);
        self.stop_fetching(id);
        self.clear_directory_override(id);
        let partition = partition.ok()?;
        partition.remove_from_catalogue();
        partition.notify_all();
        Some(partition)
    }

    /// Deletes a detached partition. Resolves when its directory has been moved away.
    pub(super) fn delete_partition(&self, partition: Rc<Partition>) -> Promised<()> {
        let (promise, promised) = promise();
        host().spawn(
            Class::Append,
            Box::pin(async move {
                partition.delete().await;
                promise.fulfil(());
            }),
        );
        promised
    }
}

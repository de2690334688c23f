//! Topics and their partitions. The representation is compact, because every broker holds all of them.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use protocol::ids::Uuid;
use protocol::messages::{PartitionChangeRecord, PartitionRecord, TopicRecord};

use super::record::MetadataRecord;

/// The leader id of a partition without a leader.
pub const NO_LEADER: i32 = -1;
/// The leader id in a change record that keeps the current leader.
pub const NO_LEADER_CHANGE: i32 = -2;

/// Reserved directory ids, as Kafka uses them.
pub mod directory {
    use protocol::ids::Uuid;

    /// The record predates directory assignments.
    pub const MIGRATING: Uuid = Uuid::from_u64_pair(0, 0);
    /// The broker has several directories and has not reported its choice yet.
    pub const UNASSIGNED: Uuid = Uuid::from_u64_pair(0, 1);
    /// The replica's directory is lost.
    pub const LOST: Uuid = Uuid::from_u64_pair(0, 2);
    /// Ids below this are reserved.
    pub(crate) const RESERVED: u64 = 100;

    pub fn is_reserved(id: Uuid) -> bool {
        u128::from_be_bytes(id.0) < u128::from(RESERVED)
    }

    /// The assignment of a replica in directory `id` while it is being rebuilt. No broker registers this id,
    /// so no controller elects the replica.
    pub fn in_repair(id: Uuid) -> Uuid {
        Uuid(id.0.map(|byte| !byte))
    }
}

/// The leader recovery state: after an unclean election, the leader is recovering until it reports otherwise.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LeaderRecovery {
    #[default]
    Recovered = 0,
    Recovering = 1,
}

impl LeaderRecovery {
    pub const fn code(self) -> i8 {
        self as i8
    }

    fn from_code(code: i8) -> Self {
        if code == Self::Recovering.code() { Self::Recovering } else { Self::Recovered }
    }
}

/// One topic.
#[derive(Clone, Debug, PartialEq)]
pub struct Topic {
    pub name: Arc<str>,
    pub id: Uuid,
    /// By index.
    partitions: Vec<Partition>,
}

/// A partition's replicas, leader and ISR.
#[derive(Clone, Debug, PartialEq)]
pub struct Partition {
    pub index: i32,
    /// A broker, or [`NO_LEADER`].
    pub leader: i32,
    pub leader_epoch: i32,
    pub partition_epoch: i32,
    pub recovery: LeaderRecovery,
    /// Preferred leader first.
    pub replicas: Brokers,
    pub isr: Brokers,
    /// The directory of each replica, in the order of `replicas`.
    pub directories: Box<[Uuid]>,
    /// Fields that few partitions need.
    rare: Option<Box<RareFields>>,
}

/// The eligible leader replicas, and the replicas of a reassignment in progress.
#[derive(Clone, Debug, Default, PartialEq)]
struct RareFields {
    elr: Brokers,
    last_known_elr: Brokers,
    adding: Brokers,
    removing: Brokers,
}

/// A list of broker ids, stored inline up to [`Brokers::IN_PLACE`]. A replica set is rarely longer.
#[derive(Clone)]
pub enum Brokers {
    InPlace { len: u8, ids: [i32; Self::IN_PLACE] },
    Heap(Box<[i32]>),
}

impl Topic {
    pub fn partitions(&self) -> &[Partition] {
        &self.partitions
    }

    pub fn partition(&self, index: i32) -> Option<&Partition> {
        // Indexes have no gaps, except while a snapshot is being read.
        let at = usize::try_from(index).ok()?;
        match self.partitions.get(at) {
            Some(partition) if partition.index == index => Some(partition),
            _ => self.index_of(index).ok().map(|at| &self.partitions[at]),
        }
    }

    /// The topic record, then one record per partition.
    pub(super) fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        let topic = TopicRecord { name: self.name.to_string(), topic_id: self.id };
        let partitions = self.partitions.iter().map(|it| MetadataRecord::Partition(it.to_record(self.id)));
        std::iter::once(MetadataRecord::Topic(topic)).chain(partitions)
    }

    fn index_of(&self, index: i32) -> Result<usize, usize> {
        self.partitions.binary_search_by_key(&index, |partition| partition.index)
    }
}

impl Partition {
    pub fn elr(&self) -> &[i32] {
        self.rare.as_ref().map_or(&[], |it| &it.elr)
    }

    pub fn last_known_elr(&self) -> &[i32] {
        self.rare.as_ref().map_or(&[], |it| &it.last_known_elr)
    }

    /// Whether the partition may get a leader once its replicas have reported their logs.
    pub fn awaits_log_reports(&self) -> bool {
        self.leader == NO_LEADER
            && self.isr.is_empty()
            && self.replicas.len() > 1
            && !self.last_known_elr().is_empty()
    }

    pub fn adding_replicas(&self) -> &[i32] {
        self.rare.as_ref().map_or(&[], |it| &it.adding)
    }

    pub fn removing_replicas(&self) -> &[i32] {
        self.rare.as_ref().map_or(&[], |it| &it.removing)
    }

    pub fn is_being_reassigned(&self) -> bool {
        !self.adding_replicas().is_empty() || !self.removing_replicas().is_empty()
    }

    /// The replica count once any reassignment has completed.
    pub(crate) fn replication_factor(&self) -> usize {
        self.replicas.iter().filter(|id| !self.removing_replicas().contains(id)).count()
    }

    /// The directory of a broker's replica, or `None` if the broker has no replica.
    pub fn directory_of(&self, broker: i32) -> Option<Uuid> {
        let at = self.replicas.iter().position(|&replica| replica == broker)?;
        Some(self.directories.get(at).copied().unwrap_or(directory::MIGRATING))
    }

    pub(crate) fn from_record(record: &PartitionRecord) -> Self {
        let mut partition = Self {
            index: record.partition_id,
            leader: record.leader,
            leader_epoch: record.leader_epoch,
            partition_epoch: record.partition_epoch,
            recovery: LeaderRecovery::from_code(record.leader_recovery_state),
            replicas: Brokers::from(&record.replicas[..]),
            isr: Brokers::from(&record.isr[..]),
            directories: record.directories.clone().into_boxed_slice(),
            rare: None,
        };
        partition.update_rare(|it| {
            it.elr = Brokers::from(record.eligible_leader_replicas.as_deref().unwrap_or_default());
            it.last_known_elr = Brokers::from(record.last_known_elr.as_deref().unwrap_or_default());
            it.adding = Brokers::from(&record.adding_replicas[..]);
            it.removing = Brokers::from(&record.removing_replicas[..]);
        });
        partition
    }

    /// The record that recreates this partition.
    pub(crate) fn to_record(&self, topic_id: Uuid) -> PartitionRecord {
        let some_of = |ids: &[i32]| (!ids.is_empty()).then(|| ids.to_vec());
        PartitionRecord {
            partition_id: self.index,
            topic_id,
            replicas: self.replicas.to_vec(),
            isr: self.isr.to_vec(),
            removing_replicas: self.removing_replicas().to_vec(),
            adding_replicas: self.adding_replicas().to_vec(),
            leader: self.leader,
            leader_recovery_state: self.recovery.code(),
            leader_epoch: self.leader_epoch,
            partition_epoch: self.partition_epoch,
            directories: self.directories.to_vec(),
            eligible_leader_replicas: some_of(self.elr()),
            last_known_elr: some_of(self.last_known_elr()),
        }
    }

    pub(crate) fn change(&mut self, record: &PartitionChangeRecord) {
        if let Some(isr) = &record.isr {
            self.isr = Brokers::from(&isr[..]);
        }
        if let Some(replicas) = &record.replicas {
            self.replicas = Brokers::from(&replicas[..]);
        }
        if let Some(directories) = &record.directories {
            self.directories = directories.clone().into_boxed_slice();
        }
        // Naming the leader starts a new epoch even if it is the same one.
        if record.leader != NO_LEADER_CHANGE {
            self.leader = record.leader;
            self.leader_epoch += 1;
        }
        if record.leader_recovery_state != -1 {
            self.recovery = LeaderRecovery::from_code(record.leader_recovery_state);
        }
        self.update_rare(|it| {
            let replace = |list: &mut Brokers, with: &Option<Vec<i32>>| {
                if let Some(with) = with {
                    *list = Brokers::from(&with[..]);
                }
            };
            replace(&mut it.elr, &record.eligible_leader_replicas);
            replace(&mut it.last_known_elr, &record.last_known_elr);
            replace(&mut it.adding, &record.adding_replicas);
            replace(&mut it.removing, &record.removing_replicas);
        });
        self.partition_epoch += 1;
    }

    fn update_rare(&mut self, change: impl FnOnce(&mut RareFields)) {
        let mut rare = self.rare.take().unwrap_or_default();
        change(&mut rare);
        self.rare = (*rare != RareFields::default()).then_some(rare);
    }
}

impl Brokers {
    pub(crate) const IN_PLACE: usize = 3;

    pub const fn one(id: i32) -> Self {
        Self::InPlace { len: 1, ids: [id, 0, 0] }
    }
}

impl Default for Brokers {
    fn default() -> Self {
        Self::InPlace { len: 0, ids: [0; Self::IN_PLACE] }
    }
}

impl From<&[i32]> for Brokers {
    fn from(list: &[i32]) -> Self {
        if list.len() > Self::IN_PLACE {
            return Self::Heap(list.into());
        }
        let mut ids = [0; Self::IN_PLACE];
        ids[..list.len()].copy_from_slice(list);
        Self::InPlace { len: list.len() as u8, ids }
    }
}

impl Deref for Brokers {
    type Target = [i32];

    fn deref(&self) -> &[i32] {
        match self {
            Self::InPlace { len, ids } => &ids[..usize::from(*len)],
            Self::Heap(ids) => ids,
        }
    }
}

impl PartialEq for Brokers {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl std::fmt::Debug for Brokers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

/// All topics, by name and by id.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Topics {
    /// A clone shares the topics until they change, so a snapshot needs little memory.
    by_name: BTreeMap<Arc<[u8]>, Arc<Topic>>,
    names: BTreeMap<Uuid, Arc<str>>,
    partition_count: usize,
    replicas_by_directory: BTreeMap<Uuid, usize>,
    partitions_by_leader: BTreeMap<i32, usize>,
}

impl Topics {
    pub fn by_name(&self, name: &str) -> Option<&Topic> {
        self.by_raw_name(name.as_bytes())
    }

    /// For a name from a request, which need not be checked for UTF-8.
    pub fn by_raw_name(&self, name: &[u8]) -> Option<&Topic> {
        self.by_name.get(name).map(Arc::as_ref)
    }

    pub fn by_id(&self, id: Uuid) -> Option<&Topic> {
        self.by_name(self.names.get(&id)?)
    }

    /// Iterates in order of name.
    pub fn iter(&self) -> impl Iterator<Item = &Topic> {
        self.by_name.values().map(Arc::as_ref)
    }

    /// Iterates in order of name, starting at `name`. Used for paginated responses.
    pub fn from(&self, name: &str) -> impl Iterator<Item = &Topic> {
        use std::ops::Bound::{Included, Unbounded};
        self.by_name.range::<[u8], _>((Included(name.as_bytes()), Unbounded)).map(|(_, topic)| &**topic)
    }

    pub fn len(&self) -> usize {
        self.by_name.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// The number of partitions over all topics.
    pub fn partition_count(&self) -> usize {
        self.partition_count
    }

    /// The number of replicas assigned to a data directory.
    pub(crate) fn replicas_in(&self, directory: Uuid) -> usize {
        self.replicas_by_directory.get(&directory).copied().unwrap_or(0)
    }

    /// The number of partitions that a broker leads, or with [`NO_LEADER`] that have no leader.
    pub fn led_by(&self, broker: i32) -> usize {
        self.partitions_by_leader.get(&broker).copied().unwrap_or(0)
    }

    /// Returns false if the name or id is already in use.
    pub(super) fn add(&mut self, name: &str, id: Uuid) -> bool {
        if self.by_name.contains_key(name.as_bytes()) || self.names.contains_key(&id) {
            return false;
        }
        let name: Arc<str> = name.into();
        self.names.insert(id, name.clone());
        self.by_name.insert(name.clone().into(), Arc::new(Topic { name, id, partitions: Vec::new() }));
        true
    }

    pub(super) fn remove(&mut self, id: Uuid) -> Option<Arc<Topic>> {
        let topic = self.by_name.remove(self.names.remove(&id)?.as_bytes())?;
        self.partition_count -= topic.partitions.len();
        for partition in &topic.partitions {
            recount(&mut self.replicas_by_directory, &partition.directories, &[]);
            recount(&mut self.partitions_by_leader, &[partition.leader], &[]);
        }
        Some(topic)
    }

    /// Returns false if the topic does not exist.
    pub(super) fn set_partition(&mut self, record: &PartitionRecord) -> bool {
        let Some(topic) = self.by_id_mut(record.topic_id) else { return false };
        let partition = Partition::from_record(record);
        let mut before = None;
        match topic.index_of(partition.index) {
            Ok(at) => before = Some(std::mem::replace(&mut topic.partitions[at], partition)),
            Err(at) => {
                // Most topics never grow, so reserve no spare capacity.
                topic.partitions.reserve_exact(usize::from(topic.partitions.is_empty()));
                topic.partitions.insert(at, partition);
                self.partition_count += 1;
            }
        }
        let (leader, directories) = before.map(|it| (it.leader, it.directories)).unzip();
        recount(&mut self.replicas_by_directory, &directories.unwrap_or_default(), &record.directories);
        recount(&mut self.partitions_by_leader, leader.as_slice(), &[record.leader]);
        true
    }

    /// Returns false if the partition does not exist.
    pub(super) fn change_partition(&mut self, record: &PartitionChangeRecord) -> bool {
        let Some(topic) = self.by_id_mut(record.topic_id) else { return false };
        let Ok(at) = topic.index_of(record.partition_id) else { return false };
        let before = record.directories.as_ref().map(|_| topic.partitions[at].directories.clone());
        let leader = topic.partitions[at].leader;
        topic.partitions[at].change(record);
        if let (Some(before), Some(after)) = (before, &record.directories) {
            recount(&mut self.replicas_by_directory, &before, after);
        }
        if record.leader != NO_LEADER_CHANGE {
            recount(&mut self.partitions_by_leader, &[leader], &[record.leader]);
        }
        true
    }

    /// Clears the ELR of one topic, or of all topics if the name is empty. Returns false if the topic does
    /// not exist.
    pub(super) fn clear_elr(&mut self, name: &str) -> bool {
        let clear = |topic: &mut Arc<Topic>| {
            for partition in &mut Arc::make_mut(topic).partitions {
                if !partition.elr().is_empty() || !partition.last_known_elr().is_empty() {
                    partition.update_rare(|it| {
                        it.elr = Brokers::default();
                        it.last_known_elr = Brokers::default();
                    });
                    partition.partition_epoch += 1;
                }
            }
        };
        if name.is_empty() {
            self.by_name.values_mut().for_each(clear);
            return true;
        }
        self.by_name.get_mut(name.as_bytes()).map(clear).is_some()
    }

    fn by_id_mut(&mut self, id: Uuid) -> Option<&mut Topic> {
        self.by_name.get_mut(self.names.get(&id)?.as_bytes()).map(Arc::make_mut)
    }
}

/// Moves one count from each key in `before` to each key in `after`.
fn recount<K: Copy + Ord>(counts: &mut BTreeMap<K, usize>, before: &[K], after: &[K]) {
    for key in after {
        *counts.entry(*key).or_default() += 1;
    }
    for key in before {
        let count = counts.get_mut(key).expect("the key was counted when it was added");
        *count -= 1;
        if *count == 0 {
            counts.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_small() {
        // With two map entries, a name and one directory id this is below 400 bytes for a topic of one
        // partition.
        assert_eq!(size_of::<Brokers>(), 24);
        assert!(size_of::<Partition>() <= 96, "{}", size_of::<Partition>());
        assert!(size_of::<Topic>() <= 64, "{}", size_of::<Topic>());
    }

    #[test]
    fn long_replica_lists_are_kept_too() {
        for len in 0..8 {
            let ids: Vec<i32> = (10..10 + len).collect();
            assert_eq!(*Brokers::from(&ids[..]), ids[..]);
        }
        assert_eq!(Brokers::one(7), Brokers::from(&[7][..]));
    }
}

//! Data directories of a cluster member. Unlike a single node, a member can replicate what it lacks, but it
//! must never lead with fewer records than it had.
//!
//! The controller elects only replicas that are assigned to a registered directory, and removes a replica
//! from the ISR when it is assigned to any other. A broker therefore steers its own replicas through the
//! assignment:
//!
//! | Assigned to | The replica in directory `id` |
//! |--|--|
//! | `id` | may lead |
//! | [`suspended`]`(id)` | is intact, but its disk is full |
//! | [`directory::in_repair`]`(id)` | is incomplete |

use std::collections::BTreeSet;

use protocol::ids::Uuid;

use super::{DataDir, DirLayout, MetadataLog, Owner, Validator};
use crate::metadata::topics::directory;
use crate::metadata::{Image, NO_LEADER, Partition};

/// The assignment of a replica that should not lead because directory `id` is full.
pub fn suspended(id: Uuid) -> Uuid {
    Uuid(id.0.map(|byte| byte ^ 0x55))
}

/// Whether an assignment places a replica in directory `id`, in whatever state.
pub fn denotes(assigned: Uuid, id: Uuid) -> bool {
    [id, suspended(id), directory::in_repair(id)].contains(&assigned)
}

/// Whether the controller assumes that this broker's replica has every committed record.
pub(crate) fn is_eligible(partition: &Partition, node_id: i32) -> bool {
    [&partition.isr, partition.elr(), partition.last_known_elr()].iter().any(|set| set.contains(&node_id))
}

/// As [`super::metadata_log`], but a missing log is fetched again. The first `log_dirs` directories are those
/// of `log.dirs`.
pub fn metadata_log(
    dirs: &[DataDir],
    log_dirs: usize,
    configured: Option<usize>,
) -> Result<MetadataLog, String> {
    let found = super::metadata_log(dirs, configured);
    if found.is_ok() || dirs.iter().any(|dir| dir.has_metadata_log) {
        return found;
    }
    if let Some(DataDir { path, .. }) = dirs[..log_dirs].iter().find(|dir| dir.id.is_none()) {
        return Err(format!(
            "no metadata log (__cluster_metadata-0) was found, and data directory {path} is not formatted: it may \
             be the mount point of the disk that holds the log. Mount the disk; or, if it is new, run \
             `millstream format {path}` with this broker's --cluster-id and --node-id"
        ));
    }
    let mut dirs = dirs.to_vec();
    dirs[configured.unwrap_or(0)].has_metadata_log = true;
    super::metadata_log(&dirs, configured)
}

/// Partition directories on a disk that was absent from the last run, whose replicas are now assigned
/// elsewhere. They lack what was written since. Indexed as in [`DirLayout::unowned`].
pub fn superseded(dirs: &[DataDir], image: &Image, node_id: i32) -> Vec<(usize, usize)> {
    let registered = image.brokers.get(&node_id).map_or(&[][..], |broker| &broker.log_dirs);
    let stored: BTreeSet<_> = dirs
        .iter()
        .flat_map(|dir| dir.folders.iter().chain(&dir.copies).map(|it| (dir.id, &*it.topic, it.partition)))
        .collect();
    let is_elsewhere = |topic: &str, partition: &Partition| {
        let assigned = partition.directory_of(node_id);
        // In the ISR but not where it is assigned: it was moved by hand, together with the checkpoint files.
        let was_moved = is_eligible(partition, node_id)
            && dirs.iter().any(|dir| dir.id == assigned)
            && !stored.contains(&(assigned, topic, partition.index));
        !was_moved && assigned.is_some_and(|assigned| registered.iter().any(|id| denotes(assigned, *id)))
    };
    let mut found = Vec::new();
    for (at, dir) in dirs.iter().enumerate() {
        let was_absent = |id: &Uuid| dir.was_used && !registered.contains(id);
        if !dir.id.as_ref().is_some_and(was_absent) {
            continue;
        }
        for (of, directory) in dir.folders.iter().enumerate() {
            let topic =
                image.topics.by_name(&directory.topic).filter(|it| directory.owner == Owner::Topic(it.id));
            let partition = topic.and_then(|topic| topic.partition(directory.partition));
            if partition.is_some_and(|partition| is_elsewhere(&directory.topic, partition)) {
                found.push((at, of));
            }
        }
    }
    found
}

/// As [`super::validate`]. [`superseded`] directories count as unowned. Replicas whose data directory is gone
/// keep their assignment; see [`replacement`].
pub fn validate(dirs: &[DataDir], image: &Image, node_id: i32) -> Result<DirLayout, String> {
    if let Some(used) = dirs.iter().find(|dir| image.brokers.is_empty() && dir.has_partitions()) {
        return Err(format!(
            "the controllers know no broker, though {} holds partitions: they may have lost their metadata. Restore \
             it; or, to join them as a new broker, empty and format the data directories",
            used.path
        ));
    }
    let mut current = dirs.to_vec();
    for (at, of) in superseded(dirs, image, node_id) {
        current[at].folders[of].owner = Owner::Unknown;
    }
    let mut layout = Validator::run(&current, image, node_id, true)?;
    for assignment in &mut layout.assignments {
        let partition =
            image.topics.by_id(assignment.topic_id).and_then(|it| it.partition(assignment.partition));
        if partition.is_some_and(|partition| is_in_repair(image, partition, node_id)) {
            assignment.directory = directory::in_repair(assignment.directory);
        }
    }
    Ok(layout)
}

/// Whether a broker has assigned its replica to [`suspended`].
pub fn is_suspended(image: &Image, partition: &Partition, node_id: i32) -> bool {
    let mut registered = image.brokers.get(&node_id).into_iter().flat_map(|broker| &broker.log_dirs);
    registered.any(|id| partition.directory_of(node_id) == Some(suspended(*id)))
}

fn is_in_repair(image: &Image, partition: &Partition, node_id: i32) -> bool {
    let mut registered = image.brokers.get(&node_id).into_iter().flat_map(|broker| &broker.log_dirs);
    registered.any(|id| partition.directory_of(node_id) == Some(directory::in_repair(*id)))
}

/// The assignment that recreates a lost replica, empty, in directory `id`. `None` while there is no leader to
/// replicate from, because the lost disk may hold the only replica and may return.
pub fn replacement(partition: &Partition, node_id: i32, id: Uuid) -> Option<Uuid> {
    let has_source = partition.leader != NO_LEADER && partition.leader != node_id;
    has_source.then(|| if is_eligible(partition, node_id) { directory::in_repair(id) } else { id })
}

/// A data directory that can hold a new replica.
#[derive(Clone, Copy, Debug)]
pub struct Candidate {
    pub directory: Uuid,
    pub is_full: bool,
    /// Replicas placed there that the metadata may not show yet.
    pub placed: usize,
}

/// The directory for a new replica: the first with the fewest replicas. A full or cordoned one is the last
/// resort.
pub fn choose(image: &Image, node_id: i32, candidates: impl Iterator<Item = Candidate>) -> Option<Uuid> {
    let cordoned =
        image.brokers.get(&node_id).and_then(|it| it.cordoned_log_dirs.as_deref()).unwrap_or_default();
    let rank = |&Candidate { directory: id, is_full, placed }: &Candidate| {
        let states = [id, suspended(id), directory::in_repair(id)];
        let count: usize = states.iter().map(|assigned| image.topics.replicas_in(*assigned)).sum();
        (is_full, cordoned.contains(&id), count + placed)
    };
    candidates.min_by_key(rank).map(|it| it.directory)
}

/// Where a replica is stored, and in what condition.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaLocation {
    pub directory: Uuid,
    pub is_full: bool,
    /// The leader has records for which there is no space.
    pub refuses_records: bool,
}

/// The assignment to send to the controller for a stored replica, if any.
pub fn next_assignment(
    image: &Image,
    partition: &Partition,
    node_id: i32,
    stored: ReplicaLocation,
) -> Option<Uuid> {
    let (id, assigned) = (stored.directory, partition.directory_of(node_id)?);
    let broker = image.brokers.get(&node_id)?;
    let in_repair = is_in_repair(image, partition, node_id);
    if assigned != directory::MIGRATING && !denotes(assigned, id) {
        // Any other id is the first step of a repair.
        let is_misplaced = assigned == directory::UNASSIGNED
            || broker.log_dirs.iter().any(|other| denotes(assigned, *other));
        return is_misplaced.then(|| if in_repair { directory::in_repair(id) } else { id });
    }
    let is_follower = partition.leader != NO_LEADER && partition.leader != node_id;
    let delays_leader =
        stored.is_full && stored.refuses_records && is_follower && partition.isr.contains(&node_id);
    if in_repair {
        return delays_leader.then_some(assigned);
    }
    if partition.leader == NO_LEADER {
        // Kafka: elects by the directories from before an assignment, so only a repeated one finds this
        // replica.
        let set = if partition.isr.is_empty() { partition.elr() } else { &partition.isr };
        let is_overlooked = assigned == id && broker.is_active() && set.contains(&node_id);
        return (assigned == suspended(id) || is_overlooked).then_some(id);
    }
    if !stored.is_full {
        return (assigned == suspended(id)).then_some(id);
    }
    let can_take_over = |other: &i32| {
        let broker = image.brokers.get(other).filter(|_| *other != node_id);
        broker.is_some_and(|broker| broker.is_active() && broker.has_replica(partition))
    };
    let hands_over = partition.leader == node_id && partition.isr.iter().any(can_take_over);
    (hands_over || delays_leader).then(|| suspended(id))
}

#[cfg(test)]
mod tests;

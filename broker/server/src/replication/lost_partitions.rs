//! Lets a tiered partition continue from the object store once the disks of all its replicas are replaced.
//!
//! A broker cannot see whether another's missing disk will return. So each marks its own replaced replica as
//! [`directory::in_repair`], and none becomes electable before all have that mark.

use cluster::data_dirs::DataDir;
use cluster::metadata::topics::directory;
use cluster::metadata::{Image, NO_LEADER, Partition};
use protocol::ids::Uuid;

/// Whether the operator has formatted a disk in place of the missing ones. A directory that the broker has
/// formatted itself may be an empty mount point, and a disk that has merely left `log.dirs` may return.
pub(crate) fn has_replacement_disk(dirs: &[DataDir], registered: &[Uuid]) -> bool {
    let is_new = |dir: &DataDir| {
        dir.id.is_some_and(|id| id != dir.fresh_id) && !dir.was_used && dir.folders.is_empty()
    };
    dirs.len() >= registered.len() && dirs.iter().any(is_new)
}

/// The assignment that recreates a replica of a partition without a leader, empty, in directory `id`.
pub(super) fn empty_replica(partition: &Partition, id: Uuid) -> Option<Uuid> {
    let assigned = if partition.replicas.len() == 1 { id } else { directory::in_repair(id) };
    (partition.leader == NO_LEADER).then_some(assigned)
}

/// Whether an incomplete replica may become electable, because all are incomplete.
pub(super) fn is_last_resort(image: &Image, partition: &Partition, node_id: i32) -> bool {
    let is_incomplete = |replica: &i32| {
        let mut registered = image.brokers.get(replica).into_iter().flat_map(|broker| &broker.log_dirs);
        registered.any(|id| partition.directory_of(*replica) == Some(directory::in_repair(*id)))
    };
    // The last leader would be elected unseen. It is empty, while the others may have fetched its records.
    let was_leader = partition.isr.first().or(partition.last_known_elr().first()) == Some(&node_id);
    partition.leader == NO_LEADER
        && (!was_leader || partition.replicas.len() == 1)
        && partition.replicas.iter().all(is_incomplete)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_disk_that_the_operator_has_formatted_replaces_another() {
        let [first, second, third, fresh_id] = [1, 2, 3, 4].map(|byte| Uuid([byte; 16]));
        let dir = |id, was_used| DataDir { id, fresh_id, was_used, ..DataDir::default() };
        let check = |dirs: &[DataDir]| has_replacement_disk(dirs, &[first, second]);
        assert!(check(&[dir(Some(first), true), dir(Some(third), false)]));
        assert!(!check(&[dir(Some(first), true)]), "removed from log.dirs");
        assert!(!check(&[dir(Some(third), false)]), "one replaced, and one removed");
        for other in [dir(None, false), dir(Some(fresh_id), false), dir(Some(third), true)] {
            assert!(!check(&[dir(Some(first), true), other]));
        }
    }
}

//! Chooses the log directory of a new replica.

use std::collections::BTreeMap;

use protocol::ids::Uuid;

use super::Controller;
use crate::metadata::Image;
use crate::metadata::topics::directory;

/// Replica counts per directory, including those that the current command adds.
pub(super) struct DirPlacement<'a> {
    image: &'a Image,
    is_single_node: bool,
    added: BTreeMap<Uuid, usize>,
}

impl<'a> DirPlacement<'a> {
    pub(super) fn new(controller: &'a Controller) -> Self {
        Self { image: &controller.image, is_single_node: controller.is_single_node(), added: BTreeMap::new() }
    }

    /// The directory for a broker's next replica. A single node gets its directory with the fewest replicas.
    pub(super) fn next(&mut self, broker: i32) -> Uuid {
        let Some(broker) = self.image.brokers.get(&broker) else { return directory::MIGRATING };
        match broker.log_dirs[..] {
            [] => return directory::MIGRATING,
            [only] => return only,
            // Kafka: the broker chooses and reports its choice. Only it knows which disks are full.
            _ if !self.is_single_node => return directory::UNASSIGNED,
            _ => (),
        }
        let cordoned = broker.cordoned_log_dirs.as_deref().unwrap_or_default();
        let open = broker.log_dirs.iter().filter(|dir| !cordoned.contains(dir));
        let count =
            |dir: &Uuid| self.image.topics.replicas_in(*dir) + self.added.get(dir).copied().unwrap_or(0);
        let Some(&chosen) = open.min_by_key(|dir| count(dir)) else { return directory::MIGRATING };
        *self.added.entry(chosen).or_default() += 1;
        chosen
    }
}

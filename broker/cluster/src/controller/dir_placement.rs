//! Chooses the log directory of a new replica: the broker's directory with the fewest replicas.

use std::collections::BTreeMap;

use protocol::ids::Uuid;

use crate::metadata::Image;
use crate::metadata::topics::directory;

/// Replica counts per directory, including those that the current command adds.
pub(super) struct DirPlacement<'a> {
    image: &'a Image,
    added: BTreeMap<Uuid, usize>,
}

impl<'a> DirPlacement<'a> {
    pub(super) fn new(image: &'a Image) -> Self {
        Self { image, added: BTreeMap::new() }
    }

    /// Chooses the directory for a broker's next replica.
    // Kafka: lets a broker with several directories choose, and records its choice.
    pub(super) fn next(&mut self, broker: i32) -> Uuid {
        let Some(broker) = self.image.brokers.get(&broker) else { return directory::MIGRATING };
        let cordoned = broker.cordoned_log_dirs.as_deref().unwrap_or_default();
        let open = broker.log_dirs.iter().filter(|dir| !cordoned.contains(dir));
        let count =
            |dir: &Uuid| self.image.topics.replicas_in(*dir) + self.added.get(dir).copied().unwrap_or(0);
        let Some(&chosen) = open.min_by_key(|dir| count(dir)) else { return directory::MIGRATING };
        *self.added.entry(chosen).or_default() += 1;
        chosen
    }
}

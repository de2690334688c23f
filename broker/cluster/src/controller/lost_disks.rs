//! The last resort of a requested unclean election: a tiered partition continues from the object store.
//!
//! A broker cannot tell a lost disk from one that is not mounted, so it waits and names the disk in its
//! registration. No other offline replica counts as lost, since one that has failed or is corrupt still has
//! its files.

use settings::tiering_settings::is_tiered;

use super::Controller;
use super::dir_placement::DirPlacement;
use super::log_reports::Choice;
use super::proposal::{Election, Proposal};
use crate::metadata::features::awaited_disk;
use crate::metadata::topics::directory;
use crate::metadata::{Broker, Partition, ResourceKind, Topic};

/// Leaders rebuild it from the store.
const TIER_METADATA_TOPIC: &str = "__remote_log_metadata";

impl Controller {
    /// Elects an empty or incomplete replica, if the brokers of all replicas are running without their disks.
    pub(super) fn give_up_disks<'a>(&self, topic: &Topic, partition: &'a Partition) -> Option<Proposal<'a>> {
        let overrides = self.image.configs.of(ResourceKind::Topic, &topic.name);
        if !is_tiered(overrides) && *topic.name != *TIER_METADATA_TOPIC {
            return None;
        }
        let running = |id| self.image.brokers.get(id).filter(|it| it.is_active());
        let brokers: Vec<&Broker> = partition.replicas.iter().map(running).collect::<Option<_>>()?;
        let is_awaited = |it: &Broker| {
            partition.directory_of(it.id).is_some_and(|dir| it.features.contains_key(&awaited_disk(dir)))
        };
        let incomplete_in = |it: &Broker| {
            let assigned = partition.directory_of(it.id)?;
            it.log_dirs.iter().copied().find(|dir| directory::in_repair(*dir) == assigned)
        };
        let are_all_lost = brokers.iter().all(|it| is_awaited(it) || incomplete_in(it).is_some());
        if !are_all_lost || !brokers.iter().any(|it| is_awaited(it)) {
            return None;
        }
        // An incomplete replica may have fetched records that the store lacks, unless it was the leader.
        let last_leader = partition.isr.first().or(partition.last_known_elr().first());
        let chosen = brokers.into_iter().min_by_key(|it| (is_awaited(it), last_leader == Some(&it.id)))?;
        let dir = incomplete_in(chosen).unwrap_or_else(|| DirPlacement::new(self).next(chosen.id));
        Some(Proposal {
            isr: Vec::new(),
            placed: vec![(chosen.id, dir)],
            crashed: Some(chosen.id),
            choice: Some(Choice { leader: chosen.id, is_clean: false }),
            ..Proposal::new(partition, Election::Unclean)
        })
    }
}

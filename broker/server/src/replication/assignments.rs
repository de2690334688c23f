//! Keeps the controller's record of each replica's log directory in line with the disks
//! (AssignReplicasToDirs). The rules are in [`cluster::data_dirs::member`]. Every round compares the two
//! again, so lost or late requests do no lasting harm.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use reactor::{budget, host};

use cluster::controller::RECORDS_MAX;
use cluster::data_dirs::Assignment;
use cluster::data_dirs::member::{
    Candidate, ReplicaLocation, choose, denotes, next_assignment, replacement, suspended,
};
use cluster::metadata::topics::directory;
use cluster::metadata::{NO_LEADER, Partition as PartitionState};
use protocol::ids::Uuid;
use protocol::messages::AssignReplicasToDirsRequest;
use protocol::messages::assign_replicas_to_dirs_request::{DirectoryData, PartitionData, TopicData};
use storage::disk::Class;

use super::Replication;
use super::lost_partitions::{empty_replica, is_last_resort};
use crate::metadata::ControllerError;
use crate::placement::PartitionId;
use reactor::log_limit::{FailureStreak, LogLimit};

/// The delay before sending, so that replicas created together are reported in one request.
const BATCH_DELAY: Duration = Duration::from_millis(50);
/// How long the metadata may take to show an assignment before it is sent again.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The minimum interval at which followers on a full disk leave the ISR, in case their leader adds them back
/// at once.
const LEAVE_INTERVAL_NS: u64 = 5_000_000_000;

#[derive(Default)]
pub(super) struct DirectoryAssignments {
    /// Replicas whose directory assignment has to change.
    pending: RefCell<BTreeSet<PartitionId>>,
    is_sending: Cell<bool>,
    /// How many replicas this core has placed in each directory since `pending` was last empty.
    placed: RefCell<BTreeMap<Uuid, usize>>,
    /// Followers that had no space for their leader's records. Cleared after each round.
    out_of_space: RefCell<BTreeSet<PartitionId>>,
    next_leave_ns: Cell<u64>,
    /// Whether a disk was full or hung at the last check, in which case some replicas may be suspended.
    was_unwritable: Cell<bool>,
    /// The assignments to missing disks that the operator has given up.
    replaced_disks: RefCell<BTreeSet<Uuid>>,
    failures: FailureStreak,
    replaced_log_limit: LogLimit,
    suspended_log_limit: LogLimit,
}

/// The action that a replica's directory assignment requires.
enum Action {
    Keep,
    Assign(Uuid),
    /// The replica's log directory is gone, and a leader or the object store has its records.
    Replace,
    /// The replica is moving between log directories right now; check again in the next round.
    Recheck,
}

impl Replication {
    /// Call before the replication starts.
    pub(crate) fn set_replaced_disks(&self, assigned: BTreeSet<Uuid>) {
        self.assignments.replaced_disks.replace(assigned);
    }

    /// Chooses a log directory for a new replica that the controller left unassigned.
    pub(super) fn place_new_replica(&self, id: PartitionId, partition_state: &PartitionState) {
        let is_new = partition_state.directory_of(self.context.config.node_id) == Some(directory::UNASSIGNED)
            && !self.partitions.directory_overrides.borrow().contains_key(&id)
            && !self.partitions.created().contains_key(&id);
        if is_new && let Some(directory) = self.choose_directory() {
            Arc::make_mut(&mut self.partitions.directory_overrides.borrow_mut()).insert(id, directory);
        }
    }

    /// Chooses a log directory for a replica. Cores break ties differently, because they do not see each
    /// other's latest choices.
    fn choose_directory(&self) -> Option<Uuid> {
        let mut placed = self.assignments.placed.borrow_mut();
        let rotated = self
            .partitions
            .log_dirs
            .iter()
            .cycle()
            .skip(self.context.core)
            .take(self.partitions.log_dirs.len());
        let candidates = rotated
            .filter(|log_dir| log_dir.location.is_log_dir && !log_dir.health.is_offline())
            .map(|log_dir| {
                let directory = log_dir.id();
                Candidate {
                    directory,
                    is_full: log_dir.health.is_full() || log_dir.health.hangs(),
                    placed: placed.get(&directory).copied().unwrap_or(0),
                }
            });
        let chosen = choose(&self.context.image.borrow(), self.context.config.node_id, candidates)?;
        *placed.entry(chosen).or_default() += 1;
        Some(chosen)
    }

    /// Queues a replica for AssignReplicasToDirs if its assignment has to change.
    pub(super) fn check_assignment(self: &Rc<Self>, id: PartitionId) {
        if matches!(self.required_action(id), Action::Keep) {
            return;
        }
        self.assignments.pending.borrow_mut().insert(id);
        if !self.assignments.is_sending.replace(true) {
            host().spawn(Class::Append, Box::pin(self.clone().send_assignments()));
        }
    }

    /// Hands over the leaderships of replicas on a disk that is full or hangs, and makes them electable again
    /// once it takes writes.
    pub(crate) async fn check_unwritable_disks(self: &Rc<Self>) {
        let (state, now_ns) = (&self.assignments, host().now_ns());
        let disks = || self.partitions.log_dirs.iter().map(|log_dir| &log_dir.health);
        let is_unwritable = disks().any(|health| health.stays_full() || health.hangs());
        if !self.is_started.get() || !(state.was_unwritable.replace(is_unwritable) || is_unwritable) {
            return;
        }
        let rejected: BTreeSet<_> = disks().flat_map(|health| health.take_fetched_while_full()).collect();
        if !rejected.is_empty() && now_ns >= state.next_leave_ns.get() {
            state.next_leave_ns.set(now_ns + LEAVE_INTERVAL_NS);
            *state.out_of_space.borrow_mut() = rejected;
        }
        for (topic, indexes) in self.context.placement.owned() {
            indexes.into_iter().for_each(|index| self.check_assignment(PartitionId { topic, index }));
            budget::yield_if_spent().await;
        }
    }

    fn required_action(&self, id: PartitionId) -> Action {
        if self.context.owner(id) != self.context.core {
            // The replica has moved, and its new core has checked it.
            return Action::Keep;
        }
        let (image, node_id) = (self.context.image.borrow(), self.context.config.node_id);
        let partition_state = image.topics.by_id(id.topic).and_then(|topic| topic.partition(id.index));
        let Some(partition_state) = partition_state.filter(|_| image.names_directories()) else {
            return Action::Keep;
        };
        let Some(assigned) = partition_state.directory_of(node_id) else { return Action::Keep };
        let partition = self.partitions.existing(id);
        if partition.as_ref().is_some_and(|it| it.history.is_awaiting_repair()) {
            // From here on, the repair task manages the assignment.
            self.partitions.clear_directory_override(id);
            return Action::Keep;
        }
        if partition.as_ref().and_then(|it| it.current_move()).is_some_and(|it| it.is_decided()) {
            self.partitions.clear_directory_override(id);
            return Action::Recheck;
        }
        let actual_directory = self.partitions.directory_overrides.borrow().get(&id).copied();
        match actual_directory {
            Some(actual_directory) if actual_directory != assigned => {
                return Action::Assign(actual_directory);
            }
            Some(_) => self.partitions.clear_directory_override(id),
            None => {}
        }
        let Some(log_dir) =
            partition.map(|it| it.log_dir()).or_else(|| self.partitions.log_dir_of(id, partition_state))
        else {
            let can_recreate = self.recreation(id, partition_state, Uuid::ZERO).is_some();
            return if can_recreate && self.is_directory_gone(assigned) {
                Action::Replace
            } else {
                Action::Keep
            };
        };
        let health = &log_dir.health;
        let stored = ReplicaLocation {
            directory: log_dir.id(),
            is_full: health.hangs()
                || (health.stays_full() && (health.is_exhausted() || !self.may_use_reserve(id))),
            refuses_records: health.hangs() || self.assignments.out_of_space.borrow().contains(&id),
        };
        let next = next_assignment(&image, partition_state, node_id, stored)
            .or_else(|| {
                (is_last_resort(&image, partition_state, node_id) && self.is_in_store(id))
                    .then(|| log_dir.id())
            })
            .filter(|_| !log_dir.health.is_offline());
        next.map_or(Action::Keep, Action::Assign)
    }

    /// The assignment that recreates a lost replica in `directory`, unless it has to wait for its disk.
    fn recreation(&self, id: PartitionId, state: &PartitionState, directory: Uuid) -> Option<Uuid> {
        let assigned = state.directory_of(self.context.config.node_id)?;
        let is_given_up =
            self.assignments.replaced_disks.borrow().contains(&assigned) && self.is_in_store(id);
        replacement(state, self.context.config.node_id, directory)
            .or_else(|| empty_replica(state, directory).filter(|_| is_given_up))
    }

    /// Whether the object store outlives a partition's replicas. Leaders rebuild the tier's metadata from it.
    fn is_in_store(&self, id: PartitionId) -> bool {
        let settings = self.tier.as_ref().and_then(|_| self.partitions.topic_settings(id.topic));
        settings.is_some_and(|it| it.tiering.is_enabled || it.is_tier_metadata)
    }

    fn may_use_reserve(&self, id: PartitionId) -> bool {
        self.partitions.topic_settings(id.topic).is_some_and(|it| it.is_tier_metadata)
    }

    /// Whether the assigned directory is not among `log.dirs`. Kafka: while one of those is unreadable, it
    /// may be the assigned one.
    fn is_directory_gone(&self, assigned: Uuid) -> bool {
        let mut log_dirs = self.partitions.log_dirs.iter().filter(|log_dir| log_dir.location.is_log_dir);
        log_dirs.clone().count() == self.context.config.log_dirs.len()
            && !log_dirs.any(|log_dir| denotes(assigned, log_dir.id()))
    }

    async fn send_assignments(self: Rc<Self>) {
        let state = &self.assignments;
        let mut sent = Vec::new();
        while !self.context.is_closing() {
            host().sleep(BATCH_DELAY).await;
            let round = self.next_round();
            if state.pending.borrow().is_empty() {
                break;
            }
            // `round` and `sent` are both sorted like `pending`.
            let key = |it: &Assignment| PartitionId { topic: it.topic_id, index: it.partition };
            let repeated = round.iter().filter(|it| sent.binary_search(&key(it)).is_ok()).count();
            self.report_unrecorded(repeated);
            sent = round.iter().map(key).collect();
            // Order: no await since the round was built, or this request could overtake that of a repair or a
            // move.
            if let Err(error) = self.assign_to_dirs(round).await {
                tracing::debug!(%error, "failed to report replica directories to the controller");
            }
            host().sleep(RETRY_DELAY).await;
        }
        self.report_unrecorded(0);
        state.placed.take();
        state.is_sending.set(false);
    }

    fn report_unrecorded(&self, replicas: usize) {
        let (failures, now_ns) = (&self.assignments.failures, host().now_ns());
        self.context.metrics.membership.pending_assignments.set(replicas as u64);
        if replicas == 0 {
            if let Some(lasted) = failures.succeeded(now_ns) {
                tracing::info!(?lasted, "the controller has recorded all replica directories");
            }
        } else if let Some(failing_for) = failures.failed(now_ns) {
            tracing::warn!(
                replicas,
                ?failing_for,
                "the controller has not recorded replica directories; retrying"
            );
        }
    }

    /// Returns the assignments to send now, and removes replicas that need no change from `pending`.
    fn next_round(&self) -> Vec<Assignment> {
        let mut round = Vec::new();
        self.assignments.pending.borrow_mut().retain(|&id| {
            let directory = match self.required_action(id) {
                Action::Keep => return false,
                Action::Recheck => None,
                Action::Assign(directory) => Some(self.log_if_suspended(id, directory)),
                Action::Replace => self.replacement_directory(id),
            };
            round.extend(directory.map(|directory| Assignment {
                topic_id: id.topic,
                partition: id.index,
                directory,
            }));
            true
        });
        self.assignments.out_of_space.take();
        round
    }

    fn log_if_suspended(&self, id: PartitionId, directory: Uuid) -> Uuid {
        let log_dir = self.partitions.log_dirs.iter().find(|log_dir| suspended(log_dir.id()) == directory);
        if let Some(log_dir) = log_dir.filter(|log_dir| !log_dir.health.hangs()) {
            self.context.metrics.membership.full_disk_handovers.add(1);
            if let Some(others) = self.assignments.suspended_log_limit.admit(host().now_ns())
                && let Some(partition) = self.context.log_identity(id)
            {
                let directory = log_dir.location.path.display();
                tracing::warn!(%directory, %partition, others, "the disk is full; leaving the partition to other replicas");
            }
        }
        directory
    }

    /// Returns the assignment that recreates a lost replica. The log is created only once the metadata shows
    /// the assignment; otherwise a startup could find a partial log and mistake it for the complete replica,
    /// moved here by hand.
    fn replacement_directory(&self, id: PartitionId) -> Option<Uuid> {
        let (partition, state) = (self.context.log_identity(id)?, self.context.partition_state(id)?);
        self.partitions.leftovers().drop_frames(id);
        if state.leader == NO_LEADER {
            tracing::error!(%partition, "the replica's disk is replaced; the records that neither another replica nor the object store has are lost");
        } else if let Some(others) = self.assignments.replaced_log_limit.admit(host().now_ns()) {
            tracing::info!(%partition, others, "the replica's data directory is gone; copying it from its leader");
        }
        self.recreation(id, &state, self.choose_directory()?)
    }

    /// Records the replicas' log directories in the metadata. If the metadata version is too old for that,
    /// they stay in `directory_overrides`.
    pub(crate) async fn assign_to_dirs(
        self: &Rc<Self>,
        mut assignments: Vec<Assignment>,
    ) -> Result<(), ControllerError> {
        if assignments.is_empty() {
            return Ok(());
        }
        assignments.sort_unstable_by_key(|it| (it.directory, it.topic_id, it.partition));
        for assignments in assignments.chunks(RECORDS_MAX) {
            let request = AssignReplicasToDirsRequest {
                broker_id: self.context.config.node_id,
                broker_epoch: self.context.broker_epoch(),
                directories: group_by_directory(assignments),
            };
            if self.controller.send(request).await?.error_code != 0 {
                return Ok(());
            }
        }
        // A cluster member's image may not show the assignments yet; it clears each override when it does.
        if self.context.is_cluster_member() {
            return Ok(());
        }
        self.context
            .mailbox
            .on_every_core(|replication: &Rc<Self>| {
                replication.partitions.directory_overrides.take();
                Box::pin(std::future::ready(()))
            })
            .await;
        Ok(())
    }
}

/// Groups sorted assignments by directory and topic, as AssignReplicasToDirs requires.
pub(super) fn group_by_directory(assignments: &[Assignment]) -> Vec<DirectoryData> {
    let topic = |group: &[Assignment]| TopicData {
        topic_id: group[0].topic_id,
        partitions: group.iter().map(|it| PartitionData { partition_index: it.partition }).collect(),
    };
    let directory = |group: &[Assignment]| DirectoryData {
        id: group[0].directory,
        topics: group.chunk_by(|a, b| a.topic_id == b.topic_id).map(topic).collect(),
    };
    assignments.chunk_by(|a, b| a.directory == b.directory).map(directory).collect()
}

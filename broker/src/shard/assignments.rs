//! Keeps the controller's record of each replica's log directory in line with the disks
//! (AssignReplicasToDirs). The rules are in [`cluster::data_dirs::member`]. Every round compares the two
//! again, so lost or late requests do no lasting harm.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use cluster::data_dirs::Assignment;
use cluster::data_dirs::member::{
    Candidate, Stored, choose, denotes, next_assignment, replacement, suspended,
};
use cluster::metadata::Partition as Registered;
use cluster::metadata::topics::directory;
use protocol::ids::Uuid;
use reactor::host;
use storage::disk::Class;

use super::{PartitionId, Shard};
use crate::log_limit::{FailureStreak, LogLimit};

/// The delay before sending, so that replicas created together are reported in one request.
const BATCH_DELAY: Duration = Duration::from_millis(50);
/// How long the metadata may take to show an assignment before it is sent again.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The minimum interval at which followers on a full disk leave the ISR, in case their leader adds them back
/// at once.
const LEAVE_INTERVAL_NS: u64 = 5_000_000_000;

#[derive(Default)]
pub(super) struct Assignments {
    /// Replicas whose directory assignment has to change.
    pending: RefCell<BTreeSet<PartitionId>>,
    is_sending: Cell<bool>,
    /// How many replicas this core has placed in each directory since `pending` was last empty.
    placed: RefCell<BTreeMap<Uuid, usize>>,
    /// Followers that had no space for their leader's records. Cleared after each round.
    refusing: RefCell<BTreeSet<PartitionId>>,
    next_leave_ns: Cell<u64>,
    /// Whether a disk was full at the last check, in which case some replicas may be suspended.
    was_full: Cell<bool>,
    failures: FailureStreak,
    replaced_lines: LogLimit,
    suspended_lines: LogLimit,
}

/// The action that a replica's directory assignment requires.
enum Need {
    Nothing,
    Assignment(Uuid),
    /// The replica's log directory is gone, and there is a leader to replicate from.
    Replacement,
    /// The replica is moving between log directories right now; check again in the next round.
    AnotherLook,
}

impl Shard {
    /// Chooses a log directory for a new replica that the controller left unassigned.
    pub(super) fn place_new_replica(&self, id: PartitionId, registered: &Registered) {
        let is_new = registered.directory_of(self.config.node_id) == Some(directory::UNASSIGNED)
            && !self.places.borrow().contains_key(&id)
            && !self.partitions.borrow().contains_key(&id);
        if is_new && let Some(directory) = self.choose_directory() {
            Arc::make_mut(&mut self.places.borrow_mut()).insert(id, directory);
        }
    }

    pub(super) fn forget_place(&self, id: PartitionId) {
        let mut places = self.places.borrow_mut();
        if places.contains_key(&id) {
            Arc::make_mut(&mut places).remove(&id);
        }
    }

    /// Chooses a log directory for a replica. Cores break ties differently, because they do not see each
    /// other's latest choices.
    fn choose_directory(&self) -> Option<Uuid> {
        let mut placed = self.assignments.placed.borrow_mut();
        let homes = self.homes.iter().cycle().skip(self.core).take(self.homes.len());
        let candidates = homes.filter(|home| home.place.is_log_dir && !home.is_offline.get()).map(|home| {
            let directory = home.directory_id.get();
            Candidate {
                directory,
                is_full: home.is_full.get(),
                placed: placed.get(&directory).copied().unwrap_or(0),
            }
        });
        let chosen = choose(&self.image.borrow(), self.config.node_id, candidates)?;
        *placed.entry(chosen).or_default() += 1;
        Some(chosen)
    }

    /// Queues a replica for AssignReplicasToDirs if its assignment has to change.
    pub(super) fn review_assignment(self: &Rc<Self>, id: PartitionId) {
        if matches!(self.need_of(id), Need::Nothing) {
            return;
        }
        self.assignments.pending.borrow_mut().insert(id);
        if !self.assignments.is_sending.replace(true) {
            host().spawn(Class::Append, Box::pin(self.clone().send_assignments()));
        }
    }

    /// Hands over the leaderships of replicas on a full disk, and makes them electable again once there is
    /// free space.
    pub(super) fn review_full_disks(self: &Rc<Self>) {
        let (state, now_ns) = (&self.assignments, host().now_ns());
        let is_full = self.homes.iter().any(|home| home.stays_full());
        if !self.has_replicas.get() || !(state.was_full.replace(is_full) || is_full) {
            return;
        }
        let refused: Vec<_> = self.homes.iter().flat_map(|home| home.refused.take()).collect();
        if !refused.is_empty() && now_ns >= state.next_leave_ns.get() {
            state.next_leave_ns.set(now_ns + LEAVE_INTERVAL_NS);
            *state.refusing.borrow_mut() =
                refused.into_iter().map(|(topic, index)| PartitionId { topic, index }).collect();
        }
        for id in self.own_replicas() {
            self.review_assignment(id);
        }
    }

    fn need_of(&self, id: PartitionId) -> Need {
        let (image, node_id) = (self.image.borrow(), self.config.node_id);
        let registered = image.topics.by_id(id.topic).and_then(|topic| topic.partition(id.index));
        let Some(registered) = registered.filter(|_| image.names_directories()) else { return Need::Nothing };
        let Some(assigned) = registered.directory_of(node_id) else { return Need::Nothing };
        let partition = self.partitions.borrow().get(&id).cloned();
        if partition.as_ref().is_some_and(|it| it.is_given_up.get()) {
            // From here on, the repair task manages the assignment.
            self.forget_place(id);
            return Need::Nothing;
        }
        if partition.as_ref().and_then(|it| it.moving()).is_some_and(|it| it.is_decided()) {
            self.forget_place(id);
            return Need::AnotherLook;
        }
        let place = self.places.borrow().get(&id).copied();
        match place {
            Some(place) if place != assigned => return Need::Assignment(place),
            Some(_) => self.forget_place(id),
            None => {}
        }
        let Some(home) = partition.map(|it| it.home()).or_else(|| self.home_of(id, registered)) else {
            let can_copy = replacement(registered, node_id, Uuid::ZERO).is_some();
            return if can_copy && self.is_gone(assigned) { Need::Replacement } else { Need::Nothing };
        };
        let stored = Stored {
            directory: home.directory_id.get(),
            is_full: home.stays_full(),
            refuses_records: self.assignments.refusing.borrow().contains(&id),
        };
        let next = next_assignment(&image, registered, node_id, stored).filter(|_| !home.is_offline.get());
        next.map_or(Need::Nothing, Need::Assignment)
    }

    /// Whether the assigned directory is not among `log.dirs`. Kafka: while one of those is unreadable, it
    /// may be the assigned one.
    fn is_gone(&self, assigned: Uuid) -> bool {
        let mut log_dirs = self.homes.iter().filter(|home| home.place.is_log_dir);
        log_dirs.clone().count() == self.config.log_dirs.len()
            && !log_dirs.any(|home| denotes(assigned, home.directory_id.get()))
    }

    async fn send_assignments(self: Rc<Self>) {
        let state = &self.assignments;
        let mut sent = Vec::new();
        while !self.is_closing() {
            host().sleep(BATCH_DELAY).await;
            let round = self.next_round();
            if state.pending.borrow().is_empty() {
                break;
            }
            // `round` and `sent` are both sorted like `pending`.
            let key = |it: &Assignment| PartitionId { topic: it.topic_id, index: it.partition };
            let repeated = round.iter().filter(|it| sent.binary_search(&key(it)).is_ok()).count();
            self.report_repeats(repeated);
            sent = round.iter().map(key).collect();
            // Order: no await since the round was built, or this request could overtake that of a repair or a
            // move.
            if let Err(error) = self.assign_to_dirs(round).await {
                tracing::debug!(%error, "failed to report replica directories to the controller");
            }
            host().sleep(RETRY_DELAY).await;
        }
        self.report_repeats(0);
        state.placed.take();
        state.is_sending.set(false);
    }

    fn report_repeats(&self, replicas: usize) {
        let (failures, now_ns) = (&self.assignments.failures, host().now_ns());
        self.metrics.membership.pending_assignments.set(replicas as u64);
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
            let directory = match self.need_of(id) {
                Need::Nothing => return false,
                Need::AnotherLook => None,
                Need::Assignment(directory) => Some(self.log_if_suspended(id, directory)),
                Need::Replacement => self.replace(id),
            };
            round.extend(directory.map(|directory| Assignment {
                topic_id: id.topic,
                partition: id.index,
                directory,
            }));
            true
        });
        self.assignments.refusing.take();
        round
    }

    fn log_if_suspended(&self, id: PartitionId, directory: Uuid) -> Uuid {
        if let Some(home) = self.homes.iter().find(|home| suspended(home.directory_id.get()) == directory) {
            self.metrics.membership.full_disk_handovers.add(1);
            if let Some(others) = self.assignments.suspended_lines.admit(host().now_ns())
                && let Some(partition) = self.log_dir(id)
            {
                let directory = home.place.path.display();
                tracing::warn!(%directory, %partition, others, "the disk is full; leaving the partition to other replicas");
            }
        }
        directory
    }

    /// Returns the assignment that recreates a lost replica. The log is created only once the metadata shows
    /// the assignment; otherwise a startup could find a partial log and mistake it for the complete replica,
    /// moved here by hand.
    fn replace(&self, id: PartitionId) -> Option<Uuid> {
        let partition = self.log_dir(id)?;
        for home in self.homes.iter().filter(|home| home.left.borrow().contains_key(&(id.topic, id.index))) {
            home.discard(&partition);
        }
        if let Some(others) = self.assignments.replaced_lines.admit(host().now_ns()) {
            tracing::info!(%partition, others, "the replica's data directory is gone; copying it from its leader");
        }
        replacement(&self.registered(id)?, self.config.node_id, self.choose_directory()?)
    }
}

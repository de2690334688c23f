//! Repairs a replica that cannot be opened, or else replicates the partition again from other brokers.
//!
//! An incomplete replica must never become leader, even if its broker crashes during the repair. Kafka's
//! controllers do not elect a replica in a directory that they do not know, so each step is recorded in the
//! metadata as the replica's directory assignment:
//!
//! 1. A random directory id. The replica leaves the ISR. Its files are unchanged, and a restart finds them.
//!    If they can be repaired in place, it gets its directory id back, and the other steps are not needed.
//! 2. [`directory::in_repair`], once another broker leads. The log is set aside as the [`OldLog`] and fetched
//!    again; a restart continues with that.
//! 3. The real directory id, once the replica is back in the ISR and the old log is deleted.

use std::rc::Rc;
use std::time::Duration;

use reactor::host;

use cluster::data_dirs::Assignment;
use cluster::metadata::topics::directory;
use cluster::metadata::{NO_LEADER, Partition as PartitionState};
use protocol::backoff::Backoff;
use protocol::ids::Uuid;
use storage::Error;
use storage::disk::Class;

use super::{Replication, integrity};
use crate::healing::{self, Healer, Holder, is_eligible};
use crate::mailbox;
use crate::partition::Partition;
use crate::partition::history::Replaced;
use crate::partition::old_log::OldLog;
use crate::partition::repair::damaged_segment;
use crate::placement::PartitionId;
use reactor::log_limit::FailureStreak;

const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(100);
const PROGRESS_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long to wait for the metadata to show an assignment before sending it again.
const RESEND_INTERVAL: Duration = Duration::from_millis(500);
/// How long the brokers of a cluster may take to start after one another.
const PEER_WAIT: Duration = Duration::from_secs(10);
const PEER_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Each try reads the damaged segment.
const REPAIR_BACKOFF: Backoff = Backoff::from_millis(200, 30_000);

/// Starts repairing a replica. The repair proceeds only once another broker can supply the records.
pub(super) fn start(replication: Rc<Replication>, partition: Rc<Partition>, cause: Replaced) {
    if partition.history.start_repair() {
        let repair = Repair::new(replication, partition);
        host().spawn(Class::Background, Box::pin(async move { _ = repair.start(cause).await }));
    }
}

impl Replication {
    /// If the replica is being fetched again, makes it electable once it is back in the ISR.
    pub(super) fn finish_repair(
        self: &Rc<Self>,
        partition: &Rc<Partition>,
        partition_state: &PartitionState,
    ) {
        let repair = Repair::new(self.clone(), partition.clone());
        if repair.is_refetching(partition_state) && partition.history.start_replacing() {
            host().spawn(Class::Background, Box::pin(repair.finish()));
        }
    }
}

#[derive(PartialEq, Eq)]
enum Wait {
    /// Another broker leads.
    Over,
    /// The log is usable after all.
    Needless,
}

struct Repair {
    replication: Rc<Replication>,
    id: PartitionId,
    partition: Rc<Partition>,
    started_ns: u64,
    failures: FailureStreak,
}

impl Repair {
    fn new(replication: Rc<Replication>, partition: Rc<Partition>) -> Self {
        let (id, started_ns) = (partition.id(), host().now_ns());
        Self { replication, id, partition, started_ns, failures: FailureStreak::default() }
    }

    async fn start(&self, cause: Replaced) -> Option<()> {
        let (dir, node_id) = (self.partition.dir(), self.replication.context.config.node_id);
        let is_new = self.partition_state()?.directory_of(node_id) != Some(self.in_repair());
        if self.repair_while_electable().await? {
            return self.resume(false).await;
        }
        if cause == Replaced::AsLeader {
            tracing::warn!(partition = %dir, "asking the controller for another leader: this replica cannot read a segment");
        } else {
            tracing::warn!(partition = %dir, "the replica is corrupt and is taken offline; its files are kept until another broker leads");
        }
        if cause != Replaced::Unusable && self.partition.check_leader().is_ok() {
            // The controller's handover is too short for a distant follower.
            self.replication.await_replication(&self.partition).await;
        }
        if is_new {
            self.assign(Uuid::from_random(Uuid::from_u64_pair(host().random(), host().random()).0)).await?;
        }
        if self.await_other_leader(cause).await? == Wait::Needless {
            return self.resume(is_new).await;
        }
        self.replication.context.metrics.replication.repairs.add(1);
        if is_new {
            // Order: from the next step on, an old log means that the present one is only a partial copy.
            self.retry(async || self.partition.old_log().disown().await).await?;
        }
        self.assign(self.in_repair()).await?;
        self.retry(async || self.partition.recreate().await).await?;
        tracing::warn!(partition = %dir, "set the corrupt replica aside; replicating it again from the leader");
        self.partition.history.finish_repair();
        self.replication.finish_repair(&self.partition, &self.partition_state()?);
        Some(())
    }

    /// Stepping down is better avoided if it helps nobody: without a leader, the controller would stop waiting
    /// for this replica, and might elect one that has less.
    async fn repair_while_electable(&self) -> Option<bool> {
        while self.partition.open_error().is_some()
            && !(self.partition.is_in_isr() && self.partition.is_replaceable())
        {
            let is_last_try = self.has_waited();
            if self.repair_files().await {
                return Some(true);
            }
            if self.has_other_leader()? || is_last_try {
                break;
            }
            host().sleep(PEER_POLL_INTERVAL).await;
        }
        Some(false)
    }

    fn has_waited(&self) -> bool {
        host().now_ns() >= self.started_ns + PEER_WAIT.as_nanos() as u64
    }

    fn has_other_leader(&self) -> Option<bool> {
        Some(![self.replication.context.config.node_id, NO_LEADER].contains(&self.partition_state()?.leader))
    }

    async fn await_other_leader(&self, cause: Replaced) -> Option<Wait> {
        let (mut retries, mut due_ns) = (0, 0);
        loop {
            let has_other_leader = self.has_other_leader()?;
            if has_other_leader && cause == Replaced::AsLeader {
                return Some(Wait::Needless);
            }
            // A new leader is up, which it may not have been at the last try.
            if has_other_leader || host().now_ns() >= due_ns {
                if self.repair_files().await {
                    return Some(Wait::Needless);
                }
                due_ns = host().now_ns() + REPAIR_BACKOFF.delay(retries, host().random()).as_nanos() as u64;
                retries += 1;
            }
            while has_other_leader && self.partition.history.is_replacing() {
                host().sleep(LEADER_POLL_INTERVAL).await;
            }
            if has_other_leader && self.has_other_leader()? {
                return Some(Wait::Over);
            }
            // All in-sync replicas have left the ISR at the same time.
            if self.partition_state()?.leader == NO_LEADER
                && cause != Replaced::Unusable
                && (cause == Replaced::AsLeader || !self.partition.has_failed())
            {
                return Some(Wait::Needless);
            }
            host().sleep(LEADER_POLL_INTERVAL).await;
        }
    }

    /// Returns whether the log could not be opened, and now is open.
    async fn repair_files(&self) -> bool {
        let (partition, healer) = (&self.partition, mailbox::local::<Healer>());
        let (mut is_repaired, mut last_cause) = (false, String::new());
        while let Some(cause) = partition.open_error().filter(|_| self.partition_state().is_some())
            && std::mem::replace(&mut last_cause, cause.to_string()) != last_cause
        {
            if let Some(offset) = partition.doubtful_end().await
                && !self.may_end_at(offset).await
            {
                break;
            }
            let repaired = healer.repair_offline(partition, &cause).await;
            if !repaired.inspect_err(|error| self.report_file_error(error)).unwrap_or(false) {
                match damaged_segment(&cause) {
                    // Nothing is lost, and an operator may have restored the access.
                    _ if cause.is_inaccessible() => {}
                    Some(offset) if self.may_end_at(offset).await => {
                        partition.history.accept_shortfall(offset)
                    }
                    _ => break,
                }
            }
            partition.history.take_repeated_repair();
            is_repaired = partition.reopen().await.is_ok();
        }
        // The log may turn out to lack acknowledged records.
        is_repaired && !partition.history.take_repeated_repair()
    }

    /// A log that only ends early can open and report its loss, unless it might then truncate a replica that
    /// has more. If the controller compares the logs, it is told to distrust this one.
    async fn may_end_at(&self, offset: i64) -> bool {
        let (node_id, partition) = (self.replication.context.config.node_id, &self.partition);
        let Some(state) = self.partition_state() else { return false };
        if self.has_other_leader() == Some(true) {
            return !is_eligible(&state, node_id);
        }
        let holders = mailbox::local::<Healer>().possible_holders(partition.id(), offset).await;
        let awaited =
            Vec::from_iter(holders.iter().filter(|it| self.must_await(&state, it)).map(|it| it.broker));
        if !awaited.is_empty() {
            if self.has_waited() && self.failures.failed(host().now_ns()).is_some() {
                tracing::warn!(partition = %partition.dir(), brokers = ?awaited, "the replica stays offline while others may have more records; start or unregister those that are down, or else elect a leader uncleanly");
            }
            return false;
        }
        if !state.last_known_elr().contains(&node_id) {
            return true;
        }
        // Order: once its files are repaired, the log looks intact.
        let marked = integrity::mark_lost_end(partition, state.leader_epoch).await;
        marked.inspect_err(|error| self.report_file_error(error)).is_ok()
    }

    fn must_await(&self, state: &PartitionState, holder: &Holder) -> bool {
        // Kafka's controller would have elected this replica by then.
        let is_compared = state.awaits_log_reports() && self.has_waited();
        match holder.has_responded {
            true => !is_compared,
            false => is_eligible(state, holder.broker) || !self.has_waited(),
        }
    }

    fn report_file_error(&self, error: &Error) {
        if self.failures.failed(host().now_ns()).is_some() {
            tracing::warn!(partition = %self.partition.dir(), %error, "failed to repair the log's files");
        }
    }

    /// Continues with the log as it is.
    async fn resume(&self, has_stepped_down: bool) -> Option<()> {
        if has_stepped_down {
            self.assign(self.partition.log_dir().id()).await?;
        }
        self.partition.history.finish_repair();
        self.replication.finish_repair(&self.partition, &self.partition_state()?);
        self.replication.coordinators.reload_if_failed(self.id);
        if self.partition.has_failed() {
            start(self.replication.clone(), self.partition.clone(), Replaced::Unusable);
        }
        Some(())
    }

    async fn retry(&self, step: impl AsyncFn() -> Result<(), Error>) -> Option<()> {
        while let Err(error) = step().await {
            if self.failures.failed(host().now_ns()).is_some() {
                tracing::error!(partition = %self.partition.dir(), %error, "failed to set the corrupt replica aside; retrying");
            }
            host().sleep(RESEND_INTERVAL).await;
            self.partition_state()?;
        }
        Some(())
    }

    async fn finish(self) {
        let old_log = self.partition.old_log();
        if !matches!(old_log.exists().await, Ok(false)) {
            self.keep_until_replaced(&old_log).await;
        }
        self.partition.history.finish_replacing();
        while self.partition_state().is_some_and(|it| self.is_back_in_sync(&it)) {
            // The leader may have added this replica to the ISR because of a late fetch from before the
            // repair.
            if self.partition.has_caught_up() && !self.partition.history.is_replacing() {
                self.send_assignment(self.partition.log_dir().id()).await;
            }
            host().sleep(RESEND_INTERVAL).await;
        }
    }

    /// Deletes the old log once every committed batch has been fetched, which verifies its checksum.
    async fn keep_until_replaced(&self, old_log: &OldLog) {
        tracing::warn!(partition = %self.partition.dir(), kept_as = %old_log.path().display(), "the old log is kept until the replica is in sync");
        while let Some(state) = self.partition_state()
            && self.is_refetching(&state)
        {
            if self.is_back_in_sync(&state) && self.partition.has_caught_up() {
                old_log.delete().await;
                return healing::report_replaced_log(&self.replication.context, self.partition.dir()).await;
            }
            if let Err(error) = self.limit_space(old_log).await
                && self.failures.failed(host().now_ns()).is_some()
            {
                tracing::warn!(partition = %self.partition.dir(), %error, "failed to free the space of the old log; retrying");
            }
            host().sleep(PROGRESS_POLL_INTERVAL).await;
        }
    }

    /// Keeps the two copies from filling the disk.
    async fn limit_space(&self, old_log: &OldLog) -> Result<(), Error> {
        let partition = &self.partition;
        let replaced_offset = partition.log().map_or(0, |log| partition.durable_high_watermark(&log));
        let spare_bytes =
            partition.log_dir().disk.spare_bytes().saturating_mul(self.replication.context.cores as u64);
        let has_room = old_log.make_room(replaced_offset, spare_bytes).await?;
        if partition.history.set_awaiting_space(!has_room) {
            tracing::warn!(partition = %partition.dir(), kept_as = %old_log.path().display(), "the repair waits for disk space; free some, or move the old log to another disk");
        }
        Ok(())
    }

    fn is_back_in_sync(&self, partition_state: &PartitionState) -> bool {
        self.is_refetching(partition_state)
            && partition_state.isr.contains(&self.replication.context.config.node_id)
    }

    fn is_refetching(&self, partition_state: &PartitionState) -> bool {
        partition_state.directory_of(self.replication.context.config.node_id) == Some(self.in_repair())
            && !self.partition.history.is_awaiting_repair()
    }

    fn in_repair(&self) -> Uuid {
        directory::in_repair(self.partition.log_dir().id())
    }

    /// Returns the partition's metadata; `None` if this broker no longer hosts the replica or is shutting
    /// down.
    fn partition_state(&self) -> Option<PartitionState> {
        let is_here = Rc::ptr_eq(self.replication.partitions.created().get(&self.id)?, &self.partition);
        self.replication
            .context
            .partition_state(self.id)
            .filter(|_| is_here && !self.replication.context.is_closing())
    }

    /// Sends the assignment repeatedly until the metadata shows it.
    async fn assign(&self, directory: Uuid) -> Option<()> {
        while self.partition_state()?.directory_of(self.replication.context.config.node_id) != Some(directory)
        {
            self.send_assignment(directory).await;
            host().sleep(RESEND_INTERVAL).await;
        }
        Some(())
    }

    async fn send_assignment(&self, directory: Uuid) {
        let assignment = Assignment { topic_id: self.id.topic, partition: self.id.index, directory };
        if let Err(error) = self.replication.assign_to_dirs(vec![assignment]).await
            && self.failures.failed(host().now_ns()).is_some()
        {
            let partition = self.partition.dir();
            tracing::warn!(%partition, %error, "failed to report the replica's directory to the controller; retrying");
        }
    }
}

//! A partition for as long as this core leads it in one leader epoch. Its copy, expiry and sweep tasks share
//! this handle, and end with it.

use std::cell::Cell;
use std::future::ready;
use std::rc::Rc;
use std::time::Duration;

use reactor::host;
use storage::leader_epochs::LeaderEpochs;
use storage::log::Log;
use tiering::backup::PartitionState;
use tiering::leader_log::LeaderLog;
use tiering::metadata::RemoteLog;
use tiering::segment::RemotePartition;
use tiering::store::Store;
use tokio::sync::Mutex;

use super::error::TaskError;
use super::ownership::Ownership;
use crate::context::CoreContext;
use crate::metadata::ControllerClient;
use crate::partition::Partition;
use crate::partition::partitions::Partitions;
use crate::partition::settings::TopicSettings;
use crate::placement::PartitionId;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Outlasts an election, and the removal of a dead follower from the ISR.
const WAIT_NS_MAX: u64 = 60_000_000_000;

pub(super) struct LedPartition {
    context: Rc<CoreContext>,
    partitions: Rc<Partitions>,
    pub(super) id: PartitionId,
    pub(super) name: RemotePartition,
    leader_epoch: i32,
    has_ended: Cell<bool>,
    /// A segment was copied since the copy task last reset its backoff.
    pub(super) has_copied: Cell<bool>,
    pub(super) has_checked_gap: Cell<bool>,
    /// What this leader last stored for a restore.
    saved_state: Mutex<Option<PartitionState>>,
}

impl LedPartition {
    pub(super) fn new(
        context: &Rc<CoreContext>,
        partitions: &Rc<Partitions>,
        id: PartitionId,
    ) -> Option<Self> {
        Some(Self {
            context: context.clone(),
            partitions: partitions.clone(),
            id,
            name: RemotePartition {
                topic_id: id.topic,
                index: id.index,
                topic: context.topic_name(id.topic)?,
            },
            leader_epoch: context.partition_state(id)?.leader_epoch,
            has_ended: Cell::new(false),
            has_copied: Cell::new(false),
            has_checked_gap: Cell::new(false),
            saved_state: Mutex::default(),
        })
    }

    pub(super) fn end(&self) {
        self.has_ended.set(true);
    }

    /// Once false, it stays so, even if the partition returns to this core.
    pub(super) fn is_current(&self) -> bool {
        let (context, id) = (&self.context, self.id);
        let leader = context.partition_state(id).map(|it| (it.leader, it.leader_epoch));
        let is_leader = leader == Some((context.config.node_id, self.leader_epoch));
        if !is_leader || context.owner(id) != context.core || context.is_closing() {
            self.end();
        }
        !self.has_ended.get()
    }

    pub(super) fn check(&self) -> Result<(), TaskError> {
        if self.is_current() { Ok(()) } else { Err(TaskError::Interrupted) }
    }

    /// Like [`Self::check`], but a broker that is isolated from the controller does not pass.
    pub(super) async fn confirm(&self) -> Result<(), TaskError> {
        await_current_image(&self.context).await?;
        self.check()
    }

    pub(super) fn settings(&self) -> Result<Rc<TopicSettings>, TaskError> {
        self.check()?;
        self.partitions.topic_settings(self.id.topic).ok_or(TaskError::Interrupted)
    }

    pub(super) async fn open(&self) -> Result<(Rc<Partition>, Rc<Log>), TaskError> {
        self.check()?;
        let partition = self.partitions.get(self.id)?;
        let opened = partition.opened().await;
        self.check()?;
        partition.check_leader()?;
        Ok((partition, opened?))
    }

    /// Describes the log, after opening it.
    pub(super) async fn describe(&self, remote: RemoteLog) -> Result<LeaderLog, TaskError> {
        self.open().await?;
        self.peek(remote).ok_or(TaskError::Interrupted)
    }

    /// Describes the log if that needs no I/O, so that an idle one stays closed until it has work.
    pub(super) fn peek(&self, remote: RemoteLog) -> Option<LeaderLog> {
        self.check().ok()?;
        let mut described = match self.partitions.existing(self.id).and_then(|it| Some((it.log()?, it))) {
            Some((log, partition)) => {
                partition.check_leader().ok()?;
                LeaderLog {
                    leader_epoch: self.leader_epoch,
                    start_offset: log.start_offset(),
                    stable_offset: log.last_stable_offset(partition.high_watermark(&log)),
                    sealed_offset: log.sealed_offset(),
                    history: log.leader_epochs(),
                    local: log.segments(),
                    remote,
                }
            }
            None => self.peek_closed(remote)?,
        };
        let end_offset = described.local.last().map_or(described.stable_offset, |last| last.next_offset);
        described.history.assign(self.leader_epoch, end_offset);
        Some(described)
    }

    fn peek_closed(&self, remote: RemoteLog) -> Option<LeaderLog> {
        let (log_dir, leader_epoch) = (self.partitions.log_dir(self.id)?, self.leader_epoch);
        let entries = log_dir.catalogue.entries();
        let (start_offset, end_offset, history, local) =
            match entries.get(&self.context.log_identity(self.id)?.directory()) {
                Some(it) if it.is_clean && it.topic_id == self.id.topic.0 => {
                    let history = LeaderEpochs::new(it.epochs());
                    (it.log_start_offset, it.recovery.offset, history, it.segment_infos().collect())
                }
                // Retention opens the logs that have files but no entry.
                None if remote.is_empty() => Default::default(),
                _ => return None,
            };
        let (stable_offset, sealed_offset) = (end_offset, end_offset);
        Some(LeaderLog { leader_epoch, start_offset, stable_offset, sealed_offset, history, local, remote })
    }

    /// Stores the log start offset and the epoch history for a restore, if they have changed.
    pub(super) async fn save_state(
        &self,
        log: &LeaderLog,
        store: &dyn Store,
        ownership: &Ownership,
    ) -> Result<(), TaskError> {
        if log.has_lost_epochs() {
            return Err(TaskError::UnknownEpochs(log.start_offset));
        }
        let (leader_epoch, start_offset) = (log.leader_epoch, log.start_offset);
        let state = PartitionState { leader_epoch, start_offset, history: log.history.clone() };
        let mut saved = self.saved_state.lock().await;
        if saved.as_ref().is_none_or(|saved| *saved != state && saved.start_offset <= start_offset) {
            ownership.confirm().await?;
            self.check()?;
            state.write(store, &self.name).await?;
            *saved = Some(state);
        }
        Ok(())
    }

    /// Waits until neither a crash nor a clean election can lower the log start offset below `offset`.
    pub(super) async fn await_durable_start(&self, offset: i64) -> Result<(), TaskError> {
        let is_durable = async || {
            let (partition, log) = self.open().await?;
            if log.saved_start_offset() < offset {
                log.save_start_later();
                partition.maintain(&log);
            }
            Ok(partition.isr_start_offset(&log).max(0) >= offset)
        };
        poll("the in-sync replicas to save the log start offset", is_durable).await
    }
}

/// Waits until the image has all that the controller committed before this call.
pub(crate) async fn await_current_image(context: &CoreContext) -> Result<(), TaskError> {
    let called_ns = host().now_ns();
    let is_current = async || {
        if context.is_closing() {
            return Err(TaskError::Interrupted);
        }
        let querying = context.mailbox.on(0, move |controller: &Rc<ControllerClient>| {
            Box::pin(ready(controller.has_metadata_as_of(called_ns)))
        });
        Ok(querying.await)
    };
    poll("the controller's latest metadata", is_current).await
}

async fn poll(
    what: &'static str,
    is_done: impl AsyncFn() -> Result<bool, TaskError>,
) -> Result<(), TaskError> {
    let deadline_ns = host().now_ns() + WAIT_NS_MAX;
    while !is_done().await? {
        if host().now_ns() >= deadline_ns {
            return Err(TaskError::Timeout(what));
        }
        host().sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

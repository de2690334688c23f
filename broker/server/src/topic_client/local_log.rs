//! Reads and appends to a partition that this broker leads, on whichever core owns it.

use std::rc::Rc;

use bytes::Bytes;
use protocol::error_code::ErrorCode;
use reactor::timeout::with_deadline;
use storage::buffer::Piece;
use storage::log::Log;
use storage::read_gate::Claim;

use crate::context::CoreContext;
use crate::partition::append::append_error_code;
use crate::partition::partitions::Partitions;
use crate::partition::read::PartitionFetch;
use crate::partition::{Partition, error_code};
use crate::placement::PartitionId;

pub(super) const FETCH_BYTES: usize = 1 << 20;

/// One leadership of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Leader {
    pub(crate) partition: PartitionId,
    pub(crate) broker: i32,
    pub(crate) epoch: i32,
}

/// Where a reader of the log continues.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Position {
    pub(crate) offset: i64,
    /// The leader epoch of the last batch read, by which the leader detects a truncation.
    pub(crate) last_epoch: Option<i32>,
}

pub(crate) struct LocalLog {
    context: Rc<CoreContext>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AppendOutcome {
    Committed,
    /// Nothing was appended, because the log has records that the decision did not see.
    Conflict,
}

impl LocalLog {
    pub(crate) fn new(context: Rc<CoreContext>) -> Self {
        Self { context }
    }

    pub(crate) async fn start_offset(&self, leader: Leader) -> Result<i64, ErrorCode> {
        self.on_owner(leader, async |_, log| Ok(log.start_offset())).await
    }

    pub(crate) async fn high_watermark(&self, leader: Leader) -> Result<i64, ErrorCode> {
        self.on_owner(leader, async |partition, log| match partition.is_high_watermark_current(&log) {
            true => Ok(partition.high_watermark(&log)),
            false => Err(ErrorCode::OFFSET_NOT_AVAILABLE),
        })
        .await
    }

    /// Fails with OFFSET_OUT_OF_RANGE if the log does not continue at `position`.
    pub(crate) async fn fetch(&self, leader: Leader, position: Position) -> Result<Vec<Bytes>, ErrorCode> {
        let fetch = PartitionFetch {
            offset: position.offset,
            leader_epoch: leader.epoch,
            last_fetched_epoch: position.last_epoch.unwrap_or(-1),
            follower: None,
            is_throttled: false,
            may_defer: false,
            claim: Claim::INTERNAL,
            committed: false,
            nearer_replica: -1,
        };
        self.on_owner(leader, async move |partition, _| {
            let fetched = partition.clone().open_and_read(fetch, Some(FETCH_BYTES), true).await;
            match fetched.error {
                ErrorCode::NONE if fetched.diverging.is_some() => Err(ErrorCode::OFFSET_OUT_OF_RANGE),
                ErrorCode::NONE => Ok(fetched.parts.into_iter().map(Piece::into_bytes).collect()),
                error => Err(error),
            }
        })
        .await
    }

    /// Appends `batch` if the log still ends at `end_offset`. In both cases, waits until the whole log is
    /// committed.
    pub(crate) async fn append(
        &self,
        leader: Leader,
        end_offset: i64,
        batch: Vec<u8>,
        deadline_ns: u64,
    ) -> Result<AppendOutcome, ErrorCode> {
        self.on_owner(leader, async move |partition, log| {
            if !partition.has_min_isr() {
                return Err(ErrorCode::NOT_ENOUGH_REPLICAS);
            }
            // Order: no await from the check of the leader epoch until the wait is registered.
            let mut outcome = AppendOutcome::Conflict;
            if log.end_offset() == end_offset {
                if batch.len() > partition.settings.borrow().rules.message_bytes_max {
                    return Err(ErrorCode::MESSAGE_TOO_LARGE);
                }
                partition.append_internal(&log, &batch).map_err(|error| append_error_code(&error))?;
                outcome = AppendOutcome::Committed;
            }
            match with_deadline(deadline_ns, partition.wait_committed(&log, log.end_offset())).await {
                Some(Ok(())) => Ok(outcome),
                Some(Err(error)) => check_leader(&partition, leader).and(Err(error_code(&error))),
                None => Err(ErrorCode::REQUEST_TIMED_OUT),
            }
        })
        .await
    }

    /// Runs `work` with the open log, unless the leadership has ended.
    async fn on_owner<R, W>(&self, leader: Leader, work: W) -> Result<R, ErrorCode>
    where
        R: Send + 'static,
        W: AsyncFnOnce(Rc<Partition>, Rc<Log>) -> Result<R, ErrorCode> + Send + 'static,
    {
        let items = vec![(leader.partition, (leader, work))];
        let running = self.context.mailbox.scatter(
            items,
            |partitions: &Rc<Partitions>, id, (leader, work): (Leader, W)| {
                let partition = partitions.get(id);
                Box::pin(async move {
                    let partition = partition?;
                    let log = partition.opened().await.map_err(|error| error_code(&error))?;
                    check_leader(&partition, leader)?;
                    work(partition, log).await
                })
            },
        );
        running.await.pop().expect("each partition has a result")
    }
}

fn check_leader(partition: &Partition, leader: Leader) -> Result<(), ErrorCode> {
    partition.check_leader_epoch(leader.epoch).or(Err(ErrorCode::NOT_LEADER_OR_FOLLOWER))?;
    partition.check_leader()
}

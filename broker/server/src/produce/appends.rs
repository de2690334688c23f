//! A batch on the core that owns its partitions. They are appended at once and then awaited together. At the
//! request's deadline, completed partitions keep their results, and the rest time out.

use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use cluster::machine::ProducerEpoch;
use protocol::error_code::ErrorCode;
use protocol::records::batch::BatchView;
use reactor::timeout::Timer;
use reactor::{host, recent_ns};

use super::ProduceService;
use super::batch::{Batch, Entry, ProduceParams};

use super::txn_verifier::TransactionalBatch;
use crate::flight_recorder::request::AppendTrace;
use crate::partition::append::{AppendFuture, ProduceOutcome, ProducedRecords};
use crate::partition::trace::AppendWait;
use crate::placement::PartitionId;
use crate::spares::Reusable;

/// How often a waiting batch checks that this broker still leads its partitions. Nothing else ends an append
/// that waits for a hung disk.
const LEADER_CHECK_INTERVAL_NS: u64 = 125_000_000;
const NO_LEADER_EPOCH: i32 = -1;

/// It is reused for one batch after another.
#[derive(Default)]
pub(super) struct Appends {
    /// One pending append per entry of the batch.
    waits: Vec<AppendFuture>,
    /// The index of the first entry without an outcome.
    next: usize,
    deadline_ns: u64,
    leader_check_ns: u64,
    /// The index of the last entry that the batch had to wait for.
    awaited: Option<usize>,
    /// When the batch reached this core.
    arrived_ns: u64,
    slow_from_ns: u64,
    acks_all: bool,
}

impl Reusable for Box<Appends> {
    fn clear(&mut self) {
        self.waits.clear();
    }

    fn memory_bytes(&self) -> usize {
        size_of::<Appends>() + self.waits.memory_bytes()
    }
}

impl Appends {
    #[inline]
    pub(super) fn start(&mut self, service: &Rc<ProduceService>, batch: &mut Batch, params: &ProduceParams) {
        for entry in &mut batch.entries {
            self.waits.push(append(service, entry, params));
        }
        let checks_leader =
            service.context.is_cluster_member() && service.context.config.quorum.fast_failover;
        (self.next, self.awaited) = (0, None);
        self.deadline_ns = params.deadline_ns;
        self.leader_check_ns = if checks_leader { leader_check_after(params.started_ns) } else { u64::MAX };
        self.arrived_ns = params.started_ns + params.transit.hop_ns;
        (self.slow_from_ns, self.acks_all) = (params.slow_from_ns, params.acks_all);
    }

    /// Waits for all outcomes, or until the deadline. Only the first unfinished append is polled: the others
    /// make progress without it.
    #[inline]
    pub(super) fn poll(
        &mut self,
        batch: &mut Batch,
        timer: &Timer,
        is_replaced: &dyn Fn(PartitionId) -> bool,
        context: &mut Context<'_>,
    ) -> Poll<()> {
        let mut checked_ns = 0;
        while let Some(wait) = self.waits.get_mut(self.next) {
            let entry = &mut batch.entries[self.next];
            match Pin::new(wait).poll(context) {
                Poll::Ready(outcome) => entry.outcome = outcome,
                Poll::Pending if checked_ns >= self.deadline_ns => {}
                Poll::Pending if checked_ns > 0 && is_replaced(entry.id) => {
                    entry.outcome = ProduceOutcome::rejected(ErrorCode::NOT_LEADER_OR_FOLLOWER);
                }
                Poll::Pending
                    if timer.poll_until(self.deadline_ns.min(self.leader_check_ns), context).is_ready() =>
                {
                    checked_ns = host().now_ns();
                    self.leader_check_ns = leader_check_after(checked_ns);
                    continue;
                }
                Poll::Pending => {
                    self.awaited = Some(self.next);
                    return Poll::Pending;
                }
            }
            self.next += 1;
        }
        Poll::Ready(())
    }

    /// Call once [`Self::poll`] is ready.
    #[inline]
    pub(super) fn finish(&mut self, batch: &mut Batch, service: &ProduceService) {
        if recent_ns() >= self.slow_from_ns {
            batch.trace = self.trace(batch, service);
        }
        self.waits.clear();
    }

    /// Describes the last wait to the flight recorder, or else the first append.
    #[cold]
    fn trace(&self, batch: &Batch, service: &ProduceService) -> Option<Box<AppendTrace>> {
        let Self { arrived_ns, acks_all, awaited, .. } = *self;
        let at = awaited.unwrap_or(0);
        let wait = AppendWait {
            arrived_ns,
            appended: self.waits[at].in_log(),
            acks_all,
            has_waited: awaited.is_some(),
        };
        service.partitions.existing(batch.entries[at].id)?.trace(&service.context, wait, recent_ns())
    }
}

/// All batches use the same instants, so that their timers share a wakeup.
fn leader_check_after(now_ns: u64) -> u64 {
    (now_ns + LEADER_CHECK_INTERVAL_NS).next_multiple_of(LEADER_CHECK_INTERVAL_NS)
}

fn append(service: &Rc<ProduceService>, entry: &mut Entry, params: &ProduceParams) -> AppendFuture {
    let id = entry.id;
    let produced = ProducedRecords {
        records: std::mem::take(&mut entry.records),
        charge: params.charge.clone(),
        version: params.version,
        acks_all: params.acks_all,
        has_response: params.has_response,
        deadline_ns: params.deadline_ns,
        transit: params.transit,
        user: params.user,
    };
    let found = match service.context.successor(id) {
        Some(_) => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
        None => service.partitions.get(id),
    };
    let partition = match found.map_err(ProduceOutcome::rejected) {
        Ok(partition) => partition,
        Err(outcome) => {
            if let Some(attempt) = produced.attempt(id, NO_LEADER_EPOCH) {
                service.partitions.refused_batches.record(attempt, Some(&outcome));
            }
            return AppendFuture::rejected(outcome);
        }
    };
    match transactional_batch(&produced, params) {
        Some(batch) => service.append_in_transaction(id, partition, batch),
        None => partition.append(produced),
    }
}

/// Returns `None` for records that are not part of a transaction.
fn transactional_batch(produced: &ProducedRecords, params: &ProduceParams) -> Option<TransactionalBatch> {
    let transactional_id = params.transactional_id.as_ref()?;
    let batch = BatchView::parse(&produced.records).ok()?;
    (batch.is_transactional() && batch.has_producer_id()).then(|| TransactionalBatch {
        produced: produced.clone(),
        transactional_id: transactional_id.clone(),
        producer: ProducerEpoch { producer_id: batch.producer_id(), epoch: batch.producer_epoch() },
    })
}

#[cfg(test)]
mod tests {
    use std::future::{pending, poll_fn};
    use std::sync::Arc;
    use std::time::Duration;

    use bytes::Bytes;
    use protocol::ids::Uuid;
    use reactor::Plan;
    use reactor::timeout::with_timeout;
    use storage::disk::LocalFuture;

    use super::*;

    const DONE: ErrorCode = ErrorCode::INVALID_RECORD;
    const TIMED_OUT: ErrorCode = ErrorCode::REQUEST_TIMED_OUT;

    fn done() -> AppendFuture {
        AppendFuture::rejected(ProduceOutcome::rejected(DONE))
    }

    fn hung() -> AppendFuture {
        AppendFuture::deferred(pending())
    }

    /// An append that finishes after `time_ms` milliseconds.
    #[allow(clippy::async_yields_async, reason = "the wait for durability follows the append")]
    fn slow(time_ms: u64) -> AppendFuture {
        AppendFuture::deferred(async move {
            host().sleep(Duration::from_millis(time_ms)).await;
            done()
        })
    }

    async fn errors(timer: &Timer, timeout_ms: u64, waits: Vec<AppendFuture>) -> Vec<ErrorCode> {
        let id = PartitionId { topic: Uuid([1; 16]), index: 0 };
        let entries = (0..waits.len()).map(|position| Entry::new(position, id, Bytes::new())).collect();
        let deadline_ns = host().now_ns() + timeout_ms * 1_000_000;
        let mut batch = Batch { entries, ..Batch::default() };
        let mut appends = Appends { waits, deadline_ns, ..Appends::default() };
        let finished = poll_fn(|context| appends.poll(&mut batch, timer, &|_| false, context));
        with_timeout(Duration::from_secs(60), finished).await.unwrap();
        batch.entries.iter().map(|entry| entry.outcome.error).collect()
    }

    #[test]
    fn only_unfinished_partitions_time_out_at_their_requests_deadline() {
        let main = || -> LocalFuture<'static, ()> {
            Box::pin(async {
                let timer = Timer::default();
                // Leaves the timer set to a later deadline than the next request's.
                assert_eq!(errors(&timer, 3_600_000, vec![slow(1)]).await, [DONE]);
                let mixed = vec![done(), hung(), done(), hung()];
                assert_eq!(errors(&timer, 20, mixed).await, [DONE, TIMED_OUT, DONE, TIMED_OUT]);
                // Leaves the timer set to an earlier deadline than the next request's.
                errors(&timer, 20, vec![slow(1)]).await;
                assert_eq!(errors(&timer, 3_600_000, vec![slow(50)]).await, [DONE]);
            })
        };
        let plan = Plan { pin: reactor::Pin::Off, ..Plan::new(1, Vec::new()) };
        reactor::start(plan, Arc::new(main)).unwrap().join().unwrap();
    }
}

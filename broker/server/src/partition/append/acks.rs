//! Decides when appended records are acknowledged to their producer.

use std::ops::ControlFlow;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use reactor::recent_ns;
use storage::Error;
use storage::disk::LocalFuture;
use storage::log::{Appended, Durable, Log};

use super::ProducedRecords;
use super::outcome::{ProduceOutcome, accepted};
use crate::partition::log_dir::LogDir;
use crate::partition::waiters::Wait;
use crate::partition::{Partition, error_code};

/// Resolves when the appended records are durable or rejected. The append progresses without being polled,
/// and allocates only if it has to be queued.
pub(crate) struct AppendFuture(Stage);

enum Stage {
    /// The append is queued and not in the log yet.
    Deferred(LocalFuture<'static, AppendFuture>),
    Flushing(Flushing),
    Replicating(Wait, Appended, InLog),
    /// For acks=1, after a pause in which this leader may have been replaced.
    Confirming(LocalFuture<'static, ProduceOutcome>, InLog),
    /// None once the outcome has been returned.
    Done(Option<ProduceOutcome>),
}

/// Records that are in the log, and not acknowledged yet.
#[derive(Clone, Copy)]
pub(crate) struct InLog {
    pub(crate) offset: i64,
    pub(crate) since_ns: u64,
    pub(crate) awaits_flush: bool,
}

struct Flushing {
    durable: Durable,
    /// False if the write cache has taken the records.
    awaits_flush: bool,
    /// For acks=all, if other replicas lack the records.
    replicated: Option<Wait>,
    /// For acks=all, if there was no other replica at the time of the append.
    was_sole_replica: bool,
    /// For acks=1, where no follower vouches for the leadership.
    needs_lease: bool,
    leader_epoch: i32,
    appended: Appended,
    partition: Rc<Partition>,
    log_dir: Rc<LogDir>,
    started_ns: u64,
}

impl AppendFuture {
    pub(crate) fn rejected(outcome: ProduceOutcome) -> Self {
        Self(Stage::Done(Some(outcome)))
    }

    pub(crate) fn deferred(appended: impl Future<Output = Self> + 'static) -> Self {
        Self(Stage::Deferred(Box::pin(appended)))
    }

    pub(crate) fn in_log(&self) -> Option<InLog> {
        match &self.0 {
            Stage::Flushing(flushing) => Some(flushing.in_log()),
            Stage::Replicating(_, _, in_log) | Stage::Confirming(_, in_log) => Some(*in_log),
            Stage::Deferred(_) | Stage::Done(_) => None,
        }
    }
}

impl Future for AppendFuture {
    type Output = ProduceOutcome;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<ProduceOutcome> {
        loop {
            match &mut self.0 {
                Stage::Deferred(appended) => *self = ready!(appended.as_mut().poll(context)),
                Stage::Flushing(flushing) => match ready!(flushing.poll(context)) {
                    ControlFlow::Break(outcome) => return Poll::Ready(outcome),
                    ControlFlow::Continue(next) => self.0 = next,
                },
                Stage::Replicating(wait, appended, _) => {
                    let replicated = ready!(Pin::new(wait).poll(context));
                    return Poll::Ready(
                        replicated.map_or_else(ProduceOutcome::rejected, |()| accepted(appended)),
                    );
                }
                Stage::Confirming(outcome, _) => return outcome.as_mut().poll(context),
                Stage::Done(outcome) => return Poll::Ready(outcome.take().expect("polled after completion")),
            }
        }
    }
}

impl Flushing {
    fn in_log(&self) -> InLog {
        InLog {
            offset: self.appended.last_offset,
            since_ns: self.started_ns,
            awaits_flush: self.awaits_flush,
        }
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<ControlFlow<ProduceOutcome, Stage>> {
        if let Err(error) = ready!(Pin::new(&mut self.durable).poll(context)) {
            return Poll::Ready(ControlFlow::Break(self.fail(&error)));
        }
        if self.awaits_flush && !self.appended.duplicate {
            self.log_dir.metrics.record_durable_latency(recent_ns() - self.started_ns);
        }
        if self.was_sole_replica {
            match self.partition.late_replica_wait(self.appended.last_offset + 1) {
                Ok(wait) => self.replicated = wait,
                Err(code) => return Poll::Ready(ControlFlow::Break(ProduceOutcome::rejected(code))),
            }
        }
        Poll::Ready(match self.replicated.take() {
            Some(wait) => ControlFlow::Continue(Stage::Replicating(wait, self.appended, self.in_log())),
            None if self.needs_lease && !self.partition.has_lease_since(self.started_ns) => {
                ControlFlow::Continue(self.confirm())
            }
            None => ControlFlow::Break(accepted(&self.appended)),
        })
    }

    #[cold]
    fn fail(&self, error: &Error) -> ProduceOutcome {
        if error.is_transient() && self.log_dir.health.should_log_shortage() {
            tracing::error!(partition = %self.partition.dir, %error, "records are refused for now because of a transient storage error");
        }
        ProduceOutcome::rejected(error_code(error))
    }

    #[cold]
    fn confirm(&self) -> Stage {
        let appended = self.appended;
        let confirmed = self.partition.clone().confirm_append(self.leader_epoch, appended.last_offset + 1);
        let outcome =
            async move { confirmed.await.map_or_else(ProduceOutcome::rejected, |()| accepted(&appended)) };
        Stage::Confirming(Box::pin(outcome), self.in_log())
    }
}

impl Partition {
    /// Returns a future that waits until the records are durable here or, for acks=all, on the entire ISR.
    #[inline]
    pub(super) fn wait_for_acks(
        self: &Rc<Self>,
        log: &Rc<Log>,
        appended: Appended,
        produced: &ProducedRecords,
    ) -> AppendFuture {
        let ProducedRecords { acks_all, has_response, transit, .. } = *produced;
        // Order: register with no await after the append, or the offsets could belong to another batch by
        // then.
        let next_offset = appended.last_offset + 1;
        let (durable, started_ns) = (log.acknowledged(next_offset), recent_ns());
        let replicated = acks_all.then(|| self.replica_wait(log, next_offset)).flatten();
        if !appended.duplicate {
            self.time_append(transit, next_offset, replicated.is_some());
        }
        let needs_lease = has_response && !acks_all;
        if needs_lease {
            self.record_acks_1(next_offset, started_ns);
        }
        let awaits_flush = next_offset > log.acknowledged_offset();
        if !awaits_flush {
            self.advance_timed_appends(log, None);
        } else if let Some(charge) = &produced.charge
            && log.is_scheduled()
            && !appended.duplicate
        {
            self.log_dir.borrow().unflushed.hold(self.id(), next_offset, charge.clone());
        }
        AppendFuture(Stage::Flushing(Flushing {
            durable,
            awaits_flush,
            replicated,
            was_sole_replica: acks_all && self.is_sole_replica(),
            needs_lease,
            leader_epoch: self.leader_epoch.get(),
            appended,
            partition: self.clone(),
            log_dir: self.log_dir(),
            started_ns,
        }))
    }
}

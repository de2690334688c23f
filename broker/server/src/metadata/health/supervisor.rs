//! The active controller's side of the health checks: passes the reports to the [`Judge`], and carries out its
//! sanctions.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use cluster::controller::Sanctioned;
use cluster::health::{Cause, Judge, Sanction, Tick};
use protocol::messages::{PeerHealthRequest, PeerHealthResponse};
use reactor::host;
use storage::disk::Class;

use crate::context::CoreContext;
use crate::metadata::Voter;

pub(super) struct Supervisor {
    context: Rc<CoreContext>,
    voter: Rc<Voter>,
    /// With the epoch in which this controller is active.
    judge: RefCell<Option<(i32, Judge)>>,
    is_sanctioning: Cell<bool>,
    /// The brokers whose handovers are awaited.
    handing_over: RefCell<BTreeSet<i32>>,
    resigned_epoch: Cell<Option<i32>>,
}

impl Supervisor {
    pub(super) fn new(context: Rc<CoreContext>, voter: Rc<Voter>) -> Rc<Self> {
        let (judge, is_sanctioning, handing_over, resigned_epoch) = Default::default();
        Rc::new(Self { context, voter, judge, is_sanctioning, handing_over, resigned_epoch })
    }

    /// Returns `None` unless this controller is active.
    pub(super) fn answer(self: &Rc<Self>, report: &PeerHealthRequest) -> Option<PeerHealthResponse> {
        self.voter.active_epoch()?;
        let findings: Option<Vec<_>> = self.with_judge(|judge| {
            judge.record(report);
            judge.findings().iter().map(|it| it.to_wire()).collect()
        });
        self.start_sanction();
        Some(PeerHealthResponse {
            judges_nodes: findings.is_some(),
            findings: findings.unwrap_or_default(),
            ..Default::default()
        })
    }

    pub(super) fn tick(self: &Rc<Self>, tick: Tick) {
        self.with_judge(|judge| judge.tick(self.voter.state().image(), tick));
        self.start_sanction();
        if self.context.config.failover.elects_early
            && self.with_judge(|judge| judge.should_resign()) == Some(true)
            && self.voter.status().voters.len() > 1
            && let Some(epoch) = self.voter.active_epoch()
            && self.resigned_epoch.replace(Some(epoch)) != Some(epoch)
        {
            tracing::warn!("resigning as the active controller: it answers much later than the other nodes");
            self.voter.give_up_leader(epoch);
        }
    }

    pub(super) fn demoted_broker(&self) -> Option<i32> {
        self.with_judge(|judge| judge.findings().iter().find(|it| it.witness.is_none()).map(|it| it.node))?
    }

    fn with_judge<T>(&self, work: impl FnOnce(&mut Judge) -> T) -> Option<T> {
        let epoch = self.voter.active_epoch().filter(|_| self.context.config.failover.judges_nodes)?;
        let mut judge = self.judge.borrow_mut();
        judge.take_if(|(of, _)| *of != epoch);
        let (_, judge) = judge.get_or_insert_with(|| (epoch, Judge::new(self.voter.state().image())));
        Some(work(judge))
    }

    fn start_sanction(self: &Rc<Self>) {
        if self.with_judge(|judge| judge.has_sanction()) == Some(true) && !self.is_sanctioning.replace(true) {
            host().spawn(Class::Append, Box::pin(self.clone().sanction()));
        }
    }

    /// The judge repeats a sanction for as long as it has the evidence, so a failure needs no retry.
    async fn sanction(self: Rc<Self>) {
        // Order: the broker is chosen under the lock, because it may recover during the wait for it.
        let deciding = self.voter.decide_streaming(|controller, emit| {
            let (sanction, mut records) = (self.with_judge(Judge::take_sanction)??, 0);
            let removes_followers = self.context.config.failover.removes_replicas;
            let outcome = controller.sanction_into(&sanction, removes_followers, &mut |record| {
                records += 1;
                emit(record);
            });
            Some((sanction, outcome, records))
        });
        match deciding.await {
            Ok(Some((sanction, outcome, records))) => {
                if records > 0 {
                    self.report(&sanction, outcome == Sanctioned::Fenced);
                }
                if outcome == Sanctioned::AwaitsHandover
                    && self.handing_over.borrow_mut().insert(sanction.broker_id)
                {
                    host().spawn(Class::Append, Box::pin(self.clone().await_handover(sanction)));
                }
            }
            Ok(None) => {}
            Err(error) => tracing::debug!(%error, "failed to demote a broker"),
        }
        self.is_sanctioning.set(false);
    }

    /// Holds no lock, because the broker is slow and may never respond.
    async fn await_handover(self: Rc<Self>, sanction: Sanction) {
        let broker = sanction.broker_id;
        let is_prepared = self.voter.handovers.prepare_demotion(broker).await;
        self.handing_over.borrow_mut().remove(&broker);
        if self.with_judge(|judge| judge.record_handover(&sanction)) == Some(true) && !is_prepared {
            tracing::info!(broker, "demoting a broker although it has not handed over in time");
        }
        self.start_sanction();
    }

    fn report(&self, sanction: &Sanction, is_fenced: bool) {
        let Sanction { broker_id: broker, broker_epoch, .. } = *sanction;
        let cause = match sanction.cause {
            Cause::Silent => "neither the controller nor other brokers hear from it",
            Cause::Unreachable => "other brokers cannot reach it",
            Cause::NoController => "it has lost contact with the controller",
            Cause::SlowReplica => "it replicates much more slowly than the other brokers",
            _ => "it answers much later than the other brokers",
        };
        if is_fenced {
            self.context.metrics.controller.fast_failovers.add(1);
            tracing::warn!(broker, broker_epoch, cause, "fenced a broker and moved its leaderships");
        } else {
            tracing::warn!(broker, broker_epoch, cause, "demoted a broker: other replicas take its place");
        }
    }
}

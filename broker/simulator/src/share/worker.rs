//! A member of the share group. It accepts, releases, rejects and renews records at random, lets locks
//! expire, and dies while it holds records.

use std::cell::Cell;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use protocol::messages::ShareFetchRequest;
use reactor::host;
use storage::disk::memory::Random;

use super::admin::Membership;
use super::checked_session::{Api, CheckedSession, Decisions};
use super::deliveries::{Deliveries, Delivery};
use super::session::{ACCEPT, FINAL_EPOCH, GAP, REJECT, RELEASE, RENEW};
use crate::clients::TOPIC;
use crate::ledger::LEDGER;

pub(super) const TOPICS: &[&str] = &[TOPIC, LEDGER];
/// A record that has been delivered more often is accepted at once.
const RETRIES_MAX: i16 = 4;

pub(super) struct Worker {
    brokers: Rc<[SocketAddr]>,
    deliveries: Rc<Deliveries>,
    random: Random,
    membership: Membership,
}

impl Worker {
    pub(super) fn new(brokers: Rc<[SocketAddr]>, deliveries: Rc<Deliveries>, random: Random) -> Self {
        let mut worker = Self { brokers, deliveries, random, membership: Membership::default() };
        worker.restart();
        worker
    }

    pub(super) async fn run(mut self, is_stopping: Rc<Cell<bool>>) {
        while !is_stopping.get() {
            // Leaders know nothing of membership, so the last assignment serves without a coordinator.
            let heartbeat = self.membership.heartbeat(&self.brokers, TOPICS).await;
            tracing::debug!(self.membership.member_id, ?heartbeat, ?self.membership.assignment);
            let broker = self.brokers[self.random.below(self.brokers.len() as u64) as usize];
            if let Ok(Some(session)) = self.connect(broker).await
                && let Err(error) = self.work(session, &is_stopping).await
            {
                tracing::debug!(self.membership.member_id, %error, "the worker restarts");
                self.restart();
            }
            host().sleep(Duration::from_millis(self.random.below(300))).await;
        }
    }

    /// Accepts all that is available. Fails until the group has assigned all partitions to this worker.
    pub(super) async fn drain(&mut self, partition_count: usize) -> io::Result<()> {
        self.membership.heartbeat(&self.brokers, TOPICS).await?;
        if self.membership.assignment.len() < partition_count {
            return Err(io::Error::other(format!("the assignment is {:?}", self.membership.assignment)));
        }
        for &broker in self.brokers.clone().iter() {
            if let Some(session) = self.connect(broker).await? {
                accept_all(session).await.inspect_err(|_| self.restart())?;
            }
        }
        Ok(())
    }

    /// Takes a new id, so that delayed requests of an abandoned connection cannot act on the next session.
    fn restart(&mut self) {
        self.membership.member_id = format!("worker-{:x}", self.random.any());
        self.membership.epoch = 0;
    }

    async fn connect(&self, broker: SocketAddr) -> io::Result<Option<CheckedSession>> {
        CheckedSession::connect(broker, TOPICS, &self.membership, self.deliveries.clone()).await
    }

    /// Runs one session. Fails unless the session was closed in good order.
    async fn work(&mut self, mut session: CheckedSession, is_stopping: &Cell<bool>) -> io::Result<()> {
        let version = 1 + self.random.below(2) as i16;
        session.set_version(version);
        session.send(Api::Fetch, &Decisions::new(), |it| self.with_limits(it)).await?;
        loop {
            let work_ms = [3000, 300, 300, 30, 30, 30].get(self.random.below(24) as usize).unwrap_or(&3);
            host().sleep(Duration::from_micros(self.random.below(work_ms * 1000))).await;
            let api = if self.random.one_in(3) { Api::Acknowledge } else { Api::Fetch };
            let mut decisions = self.decide(&session);
            match if is_stopping.get() { 0 } else { self.random.below(40) } {
                0 => return session.send(api, &decisions, closing).await,
                1 => return Err(io::Error::other("killed")),
                2..6 if version >= 2 && decisions.len() < session.held().count() => {
                    session.held().for_each(|(record, _)| _ = decisions.entry(record).or_insert(RENEW));
                    session.send(api, &decisions, |it| it).await?;
                }
                _ => session.send(api, &decisions, |it| self.with_limits(it)).await?,
            }
        }
    }

    /// Chooses acknowledgements for some of the held records, often the same for all.
    fn decide(&mut self, session: &CheckedSession) -> Decisions {
        let for_all = self.random.one_in(2).then(|| self.random.below(10));
        let mut choose = |delivery: &Delivery| match for_all.unwrap_or_else(|| self.random.below(10)) {
            _ if delivery.value.is_none() || delivery.count > RETRIES_MAX => Some(acceptance(delivery)),
            0..2 => None,
            2..4 => Some(RELEASE),
            4 => Some(REJECT),
            _ => Some(ACCEPT),
        };
        session.held().filter_map(|(record, delivery)| Some((record, choose(delivery)?))).collect()
    }

    fn with_limits(&mut self, request: ShareFetchRequest) -> ShareFetchRequest {
        let mut any = |choices: &[i32]| choices[self.random.below(choices.len() as u64) as usize];
        ShareFetchRequest {
            max_wait_ms: any(&[0, 100, 1000]),
            min_bytes: any(&[0, 1, 1, 2000]),
            max_bytes: any(&[1, 2000, i32::MAX, i32::MAX]),
            max_records: any(&[1, 5, 20, 500]),
            batch_size: any(&[1, 5, 500]),
            share_acquire_mode: any(&[0, 1]) as i8,
            ..request
        }
    }
}

async fn accept_all(mut session: CheckedSession) -> io::Result<()> {
    let with_limits = |request| ShareFetchRequest {
        max_wait_ms: 100,
        min_bytes: 1,
        max_bytes: i32::MAX,
        max_records: 500,
        batch_size: 500,
        ..request
    };
    let mut decisions = Decisions::new();
    loop {
        session.send(Api::Fetch, &decisions, with_limits).await?;
        decisions = session.held().map(|(record, delivery)| (record, acceptance(delivery))).collect();
        if decisions.is_empty() {
            return session.send(Api::Acknowledge, &decisions, closing).await;
        }
    }
}

fn acceptance(delivery: &Delivery) -> i8 {
    if delivery.value.is_some() { ACCEPT } else { GAP }
}

fn closing(request: ShareFetchRequest) -> ShareFetchRequest {
    ShareFetchRequest { share_session_epoch: FINAL_EPOCH, ..request }
}

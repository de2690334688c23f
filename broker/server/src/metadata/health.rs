//! Exchanges PeerHealth requests with this broker's neighbors and with the active controller, and publishes
//! the controller's verdicts to every core. The [`Witness`] makes the decisions. Runs on core 0.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::future::ready;
use std::rc::Rc;
use std::time::Duration;

use client::peer::{Credentials, Peer, PeerError};
use cluster::health::thresholds::{CONTROLLER_STALL, SILENCE_MAX, TICK, VOTER_STALL};
use cluster::health::{Cause, Finding, Outcome, PauseDetector, Target, Tick, Witness, neighbors};
use protocol::error_code::ErrorCode;
use protocol::messages::{PeerHealthRequest, PeerHealthResponse};
use protocol::node::Address;
use reactor::host;
use storage::disk::Class;

use super::ControllerClient;
use super::active::ActiveController;
use super::feed::MetadataFeed;
use crate::context::CoreContext;
use crate::context::health::{Health, Verdicts};

mod leader_news;
mod stall_check;
mod succession;
mod supervisor;

use stall_check::StallCheck;
pub(crate) use succession::Succession;
use supervisor::Supervisor;

pub(crate) struct HealthChecker {
    context: Rc<CoreContext>,
    client: Rc<ControllerClient>,
    /// For connections to brokers.
    credentials: Credentials,
    active: OnceCell<Rc<ActiveController>>,
    /// Only on a controller.
    supervisor: OnceCell<Rc<Supervisor>>,
    witness: RefCell<Witness>,
    stall_check: Rc<StallCheck>,
    succession: Rc<Succession>,
    /// The last known active controller. It is checked until there is another.
    controller: RefCell<Option<(Target, Address)>>,
    /// The connections without a request in flight.
    idle: RefCell<BTreeMap<Target, Peer>>,
    published: RefCell<Verdicts>,
}

impl HealthChecker {
    pub(crate) fn new(
        context: Rc<CoreContext>,
        client: Rc<ControllerClient>,
        credentials: Credentials,
        succession: Rc<Succession>,
    ) -> Self {
        let tolerance = Duration::from_millis(context.config.failover.tolerance_ms);
        let witness = RefCell::new(Witness::new(context.config.node_id, tolerance));
        let (active, supervisor, controller, idle, published) = Default::default();
        Self {
            context,
            client,
            credentials,
            active,
            supervisor,
            witness,
            stall_check: Rc::default(),
            succession,
            controller,
            idle,
            published,
        }
    }

    /// Call it once, and on a controller after its voter is connected.
    pub(crate) fn start(self: Rc<Self>, feed: &MetadataFeed) {
        self.active.get_or_init(|| feed.active().clone());
        if let Ok(voter) = self.client.voter() {
            self.supervisor.get_or_init(|| Supervisor::new(self.context.clone(), voter.clone()));
        }
        if self.context.config.failover.judges_nodes || self.elects_early() {
            host().spawn(Class::Append, Box::pin(self.run()));
        }
    }

    /// Answers a request that has arrived at a controller listener if `is_report`, and otherwise from a neighbor.
    pub(crate) fn answer(&self, request: &PeerHealthRequest, is_report: bool) -> PeerHealthResponse {
        if request.cluster_id.as_ref().is_some_and(|id| *id != self.context.image.borrow().cluster_id) {
            return PeerHealthResponse {
                error_code: ErrorCode::INCONSISTENT_CLUSTER_ID.0,
                ..Default::default()
            };
        }
        if is_report { self.answer_report(request) } else { self.answer_peer(request) }
    }

    fn answer_peer(&self, request: &PeerHealthRequest) -> PeerHealthResponse {
        // A node of a copy of this cluster, or one that sends no cluster id, may have a peer's id and address. It
        // neither names leaders nor is told any.
        let epoch = self.context.image.borrow().brokers.get(&request.node_id).map(|it| it.epoch);
        let is_registered = epoch == Some(request.broker_epoch);
        let changes = request.leaders.iter().filter(|_| is_registered);
        self.succession.receive(request.node_id, request.leaders_offset, changes.map(Into::into));
        let (leaders_offset, leaders) = self.succession.news_for(request.node_id);
        let has_lost_controller = self.witness.borrow().has_lost_controller();
        if is_registered && request.is_receiver_sick && has_lost_controller {
            self.context.health.record_demotion_notice();
        }
        PeerHealthResponse {
            has_lost_controller,
            acks_one_topics: self.context.health.acks_1_topics(now()),
            is_voter_stalled: self.has_voter_stalled_for(VOTER_STALL),
            leaders_offset,
            leaders: if is_registered { leaders } else { Vec::new() },
            ..PeerHealthResponse::default()
        }
    }

    /// Answers a node that takes this one for the active controller.
    fn answer_report(&self, request: &PeerHealthRequest) -> PeerHealthResponse {
        let Some(response) = self.supervisor.get().and_then(|it| it.answer(request)) else {
            return PeerHealthResponse { error_code: ErrorCode::NOT_CONTROLLER.0, ..Default::default() };
        };
        let is_voter_stalled = self.elects_early() && self.has_voter_stalled_for(CONTROLLER_STALL);
        PeerHealthResponse { is_voter_stalled, ..response }
    }

    /// A broker that this node, as the active controller, finds sick.
    pub(super) fn demoted_broker(&self) -> Option<i32> {
        self.supervisor.get()?.demoted_broker()
    }

    fn has_voter_stalled_for(&self, duration: Duration) -> bool {
        self.context.config.failover.leaves_stalled_disk
            && self.client.voter().is_ok_and(|it| it.stalled_for() >= duration + self.tolerance())
    }

    async fn run(self: Rc<Self>) {
        // A single node stays idle until it grows.
        if let Ok(voter) = self.client.voter() {
            while self.context.is_single_node() && !voter.knows_others_than(self.context.config.node_id) {
                voter.changed().await;
            }
        }
        let mut pauses = PauseDetector::new(TICK);
        pauses.tick(now());
        while !self.context.is_closing() {
            host().sleep(TICK).await;
            self.tick(pauses.tick(now()));
        }
        self.idle.take();
    }

    fn tick(self: &Rc<Self>, tick: Tick) {
        if let Some(supervisor) = self.supervisor.get() {
            supervisor.tick(tick);
        }
        self.update_targets();
        let due = self.witness.borrow_mut().tick(tick);
        due.into_iter().for_each(|target| self.send(target));
        self.check_controller();
        self.succession.tick(tick);
    }

    fn update_targets(&self) {
        let (active, image) = (self.active(), self.context.image.borrow());
        if (self.is_witness() || self.elects_early())
            && let Some((id, address)) = active.leader_id().zip(active.leader_address())
        {
            self.controller.replace(Some((Target::Controller { id, epoch: active.epoch() }, address)));
        }
        let mut targets = Vec::from_iter(self.controller_target());
        if self.context.health.controller_takes_part() && self.client.lifecycle().is_some() {
            targets.extend(neighbors(&image, self.context.config.node_id));
        }
        self.idle.borrow_mut().retain(|target, _| targets.contains(target));
        self.witness.borrow_mut().watch(&targets, image.topics.partition_count());
    }

    fn send(self: &Rc<Self>, target: Target) {
        let Some(address) = self.address_of(target) else { return };
        let needs_login = self.idle.borrow().get(&target).is_some_and(Peer::needs_reauthentication);
        if self.witness.borrow_mut().start_request(target, needs_login) {
            host().spawn(Class::Append, Box::pin(self.clone().exchange(target, address)));
        }
    }

    async fn exchange(self: Rc<Self>, target: Target, address: Address) {
        let request = self.request_for(target);
        let started = now();
        let is_overtaken = self.stall_check.take_overtaken(target);
        let result = match target.id() == self.context.config.node_id {
            true => Ok(self.answer_report(&request)),
            false => self.call(target, address, &request).await,
        };
        self.update_succession(target, &result);
        if result.as_ref().is_ok_and(|it| it.is_voter_stalled) {
            self.check_stall(target, is_overtaken);
        }
        let outcome = self.outcome_of(target, &result, now() - started);
        self.witness.borrow_mut().record(target, outcome);
        match outcome {
            Outcome::Answered { response, .. } => self.record_response(target, response),
            Outcome::Unanswered => tracing::debug!(node = target.id(), ?result, "a health check failed"),
            Outcome::Denied | Outcome::Unwanted => {
                self.idle.borrow_mut().remove(&target);
                if self.controller_target() == Some(target) {
                    self.publish(Verdicts::default());
                }
            }
        }
    }

    fn request_for(&self, target: Target) -> PeerHealthRequest {
        let mut request = PeerHealthRequest {
            node_id: self.context.config.node_id,
            broker_epoch: self.client.lifecycle().map_or(-1, |it| it.broker_epoch()),
            cluster_id: Some(self.context.image.borrow().cluster_id.clone()),
            ..PeerHealthRequest::default()
        };
        if target.is_controller() {
            let witness = self.witness.borrow();
            request.peers = witness.observations(&self.context.health.slow_replicas());
            request.is_controller_slow = witness.is_controller_slow();
        } else {
            (request.leaders_offset, request.leaders) = self.succession.news_for(target.id());
            request.is_receiver_sick = self.context.health.is_sick(target.id());
        }
        request
    }

    async fn call(
        &self,
        target: Target,
        address: Address,
        request: &PeerHealthRequest,
    ) -> Result<PeerHealthResponse, PeerError> {
        let credentials = if target.is_controller() { &self.active().credentials } else { &self.credentials };
        let idle = self.idle.borrow_mut().remove(&target).filter(|it| *it.address() == address);
        let mut peer =
            idle.unwrap_or_else(|| Peer::new(address, format!("health-{}", request.node_id), credentials));
        let response = peer.send(request, SILENCE_MAX + self.tolerance()).await?;
        self.idle.borrow_mut().insert(target, peer);
        Ok(response)
    }

    fn outcome_of<'a>(
        &self,
        target: Target,
        result: &'a Result<PeerHealthResponse, PeerError>,
        round_trip: Duration,
    ) -> Outcome<'a> {
        let is_of_use =
            |it: &PeerHealthResponse| !target.is_controller() || it.judges_nodes || self.elects_early();
        match result.as_ref().map(|response| (ErrorCode(response.error_code), response)) {
            Ok((ErrorCode::NONE, response)) if is_of_use(response) => {
                Outcome::Answered { response, round_trip }
            }
            Ok((ErrorCode::NONE, _)) | Err(PeerError::UnsupportedApi { .. }) => Outcome::Unwanted,
            Ok((ErrorCode::NOT_CONTROLLER | ErrorCode::INCONSISTENT_CLUSTER_ID, _)) => Outcome::Unanswered,
            Ok(_) | Err(PeerError::AuthenticationFailed { .. }) => Outcome::Denied,
            Err(_) => Outcome::Unanswered,
        }
    }

    fn update_succession(&self, target: Target, result: &Result<PeerHealthResponse, PeerError>) {
        let has_other_voters = || self.client.voter().is_ok_and(|it| it.status().voters.len() > 1);
        match result {
            _ if target.id() == self.context.config.node_id && has_other_voters() => {}
            Ok(it) if !target.is_controller() && it.error_code == 0 => {
                self.succession.receive(target.id(), it.leaders_offset, it.leaders.iter().map(Into::into));
            }
            Ok(it) if it.error_code == ErrorCode::INCONSISTENT_CLUSTER_ID.0 => {}
            Err(PeerError::TimedOut { .. } | PeerError::Unreachable { .. }) => {}
            // A node that refuses connections is down, and has replaced nobody.
            _ => self.succession.record_contact(),
        }
    }

    fn record_response(&self, target: Target, response: &PeerHealthResponse) {
        if self.controller_target() == Some(target) {
            self.publish(Verdicts {
                controller_takes_part: response.judges_nodes && self.is_witness(),
                findings: response.findings.iter().filter_map(Finding::from_wire).collect(),
            });
        }
    }

    /// A voter stands against a silent controller, and a broker asks the other controllers for a successor.
    fn check_controller(&self) {
        let silent_epoch = self.witness.borrow().silent_controller();
        if self.active().set_silent_epoch(silent_epoch)
            && self.elects_early()
            && let (Some(epoch), Ok(voter)) = (silent_epoch, self.client.voter())
        {
            voter.give_up_leader(epoch);
        }
        if self.witness.borrow().has_lost_controller() {
            let (node, controller_takes_part) =
                (self.context.config.node_id, self.context.health.controller_takes_part());
            let findings = vec![Finding { node, witness: Some(node), cause: Cause::NoController }];
            self.publish(Verdicts { controller_takes_part, findings });
        }
    }

    /// A voter also stands against a controller whose disk hangs while its own works.
    fn check_stall(&self, target: Target, is_overtaken: bool) {
        if let (Target::Controller { id, epoch }, Ok(voter)) = (target, self.client.voter())
            && id != self.context.config.node_id
            && self.elects_early()
        {
            if is_overtaken {
                voter.give_up_leader(epoch);
            } else {
                self.stall_check.start_write(voter, target);
            }
        }
    }

    fn publish(&self, verdicts: Verdicts) {
        if self.published.replace(verdicts.clone()) == verdicts {
            return;
        }
        for core in 0..self.context.cores {
            let verdicts = verdicts.clone();
            drop(self.context.mailbox.on_unmetered(core, move |health: &Rc<Health>| {
                health.set_verdicts(verdicts);
                Box::pin(ready(()))
            }));
        }
    }

    fn address_of(&self, target: Target) -> Option<Address> {
        match target {
            Target::Broker { id, .. } => self.context.broker_address(id),
            Target::Controller { .. } => {
                self.controller.borrow().as_ref().map(|(_, address)| address.clone())
            }
        }
    }

    fn controller_target(&self) -> Option<Target> {
        self.controller.borrow().as_ref().map(|(target, _)| *target)
    }

    fn active(&self) -> &ActiveController {
        self.active.get().expect("the checker has started")
    }

    fn is_witness(&self) -> bool {
        self.context.config.failover.judges_nodes && self.context.config.has_broker_role()
    }

    fn elects_early(&self) -> bool {
        self.context.config.failover.elects_early && self.context.config.has_controller_role()
    }

    fn tolerance(&self) -> Duration {
        Duration::from_millis(self.context.config.failover.tolerance_ms)
    }
}

fn now() -> Duration {
    Duration::from_nanos(host().now_ns())
}

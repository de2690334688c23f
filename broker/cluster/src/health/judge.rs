//! The active controller's verdicts on the reports of the witnesses. They last for one quorum epoch: every
//! report is complete, so the next controller reaches them again at once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::ids::Uuid;
use protocol::messages::PeerHealthRequest;
use protocol::messages::peer_health_request::ObservedPeer;

use super::thresholds::{CUT_OFF, MISSING, NOTICE, REPORT_LIFETIME, SILENCE_MAX, TICK, WITNESSES_MIN};
use super::{ALL_TOPICS, Cause, Finding, FlapDamper, PeerState, Tick, takes_part};
use crate::metadata::Image;

#[derive(Debug, Default)]
pub struct Judge {
    members: BTreeMap<i32, Member>,
    findings: Vec<Finding>,
}

/// A sick broker that is due to be demoted or fenced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sanction {
    pub broker_id: i32,
    pub broker_epoch: i64,
    pub cause: Cause,
    /// All sick brokers, none of which can stand in for it.
    pub sick: Vec<i32>,
    /// The topics whose leaderships it keeps until it has handed over, or [`ALL_TOPICS`].
    pub deferred: BTreeSet<Uuid>,
}

/// One incarnation of a broker.
#[derive(Debug, Default)]
struct Member {
    epoch: i64,
    is_active: bool,
    /// The age of its last report.
    report_age: Option<Duration>,
    /// For how long it has not reported while most brokers have.
    missing_for: Duration,
    peers: Vec<ObservedPeer>,
    finds_controller_slow: bool,
    /// What the current reports show.
    evidence: Option<Cause>,
    /// Outlasts the evidence by the damper's hold.
    verdict: Option<Cause>,
    damper: FlapDamper,
    /// The time since there was evidence.
    healthy_for: Duration,
    sanction_in: Duration,
    /// For how long the evidence has been that it does not respond.
    cut_off_for: Duration,
    /// For how much longer its last handover counts.
    handed_over_for: Duration,
}

const PEERS_MAX: usize = 4;
/// A sick broker can gain partitions, such as those of a new topic.
const REPETITION: Duration = Duration::from_secs(1);

impl Judge {
    pub fn new(image: &Image) -> Self {
        let mut judge = Self::default();
        judge.update_members(image);
        judge
    }

    /// Advances the time by one tick.
    pub fn tick(&mut self, image: &Image, Tick { was_paused, .. }: Tick) {
        self.update_members(image);
        self.members.values_mut().for_each(Member::advance);
        let hears_most = self.is_majority(|it| it.report_age.is_some_and(|age| age < MISSING));

        for member in self.members.values_mut() {
            let is_expected = member.is_active && hears_most && !was_paused;
            member.missing_for = if is_expected { member.missing_for + TICK } else { Duration::ZERO };
            if was_paused || !member.is_active || member.report_age > Some(REPORT_LIFETIME) {
                (member.peers, member.finds_controller_slow) = (Vec::new(), false);
            }
        }
        self.decide();
    }

    pub fn record(&mut self, report: &PeerHealthRequest) {
        let member = self.members.get_mut(&report.node_id);
        let Some(member) = member.filter(|it| it.epoch == report.broker_epoch && it.is_active) else {
            return;
        };
        let peers = &report.peers[..report.peers.len().min(PEERS_MAX)];
        let is_news = member.peers != peers || member.evidence.is_some();
        (member.report_age, member.missing_for) = (Some(Duration::ZERO), Duration::ZERO);
        member.finds_controller_slow = report.is_controller_slow;
        if is_news {
            member.peers = peers.to_vec();
            self.decide();
        }
    }

    /// The sick brokers, and the faulty links between the others.
    pub fn findings(&self) -> &[Finding] {
        &self.findings
    }

    /// Whether most brokers find this controller slow.
    pub fn should_resign(&self) -> bool {
        self.is_majority(|it| it.finds_controller_slow)
    }

    pub fn has_sanction(&self) -> bool {
        self.members.values().any(Member::is_due)
    }

    pub fn take_sanction(&mut self) -> Option<Sanction> {
        let sick = self.members.iter().filter(|(_, it)| it.verdict.is_some()).map(|(id, _)| *id).collect();
        let (&broker_id, member) = self.members.iter_mut().find(|(_, it)| it.is_due())?;
        member.sanction_in = REPETITION;
        let (broker_epoch, cause) = (member.epoch, member.evidence?);
        let deferred = if !member.handed_over_for.is_zero() || member.cut_off_for >= CUT_OFF {
            BTreeSet::new()
        } else if member.is_cut_off() {
            let observations = self.observations().filter(|(_, it)| it.broker_id == broker_id);
            observations.flat_map(|(_, it)| &it.acks_one_topics).copied().collect()
        } else {
            BTreeSet::from([ALL_TOPICS])
        };
        Some(Sanction { broker_id, broker_epoch, cause, sick, deferred })
    }

    /// Makes the deferred part of a sanction due. Returns false if the broker has recovered or is gone.
    pub fn record_handover(&mut self, sanction: &Sanction) -> bool {
        let is_sick = |it: &&mut Member| it.epoch == sanction.broker_epoch && it.evidence.is_some();
        let Some(member) = self.members.get_mut(&sanction.broker_id).filter(is_sick) else { return false };
        (member.handed_over_for, member.sanction_in) = (REPETITION, Duration::ZERO);
        true
    }

    fn update_members(&mut self, image: &Image) {
        self.members.retain(|id, member| image.brokers.get(id).is_some_and(|it| it.epoch == member.epoch));
        for broker in image.brokers.values().filter(|it| takes_part(it)) {
            let member = self.members.entry(broker.id).or_default();
            (member.epoch, member.is_active) = (broker.epoch, broker.is_active());
        }
    }

    fn is_majority(&self, condition: impl Fn(&Member) -> bool) -> bool {
        let active = || self.members.values().filter(|it| it.is_active);
        2 * active().filter(|it| condition(it)).count() > active().count()
    }

    /// Each witness with what it says about an active broker.
    fn observations(&self) -> impl Iterator<Item = (i32, &ObservedPeer)> {
        let all = self.members.iter().flat_map(|(&id, member)| member.peers.iter().map(move |it| (id, it)));
        all.filter(|(_, peer)| {
            self.members.get(&peer.broker_id).is_some_and(|it| it.epoch == peer.broker_epoch && it.is_active)
        })
    }

    fn decide(&mut self) {
        if self.findings.is_empty() && self.observations().all(|(_, it)| it.state == PeerState::Healthy as i8)
        {
            return;
        }
        let mut states = BTreeMap::<i32, Vec<i8>>::new();
        self.observations().for_each(|(_, it)| states.entry(it.broker_id).or_default().push(it.state));
        for (id, member) in &mut self.members {
            member.evidence = states.get(id).and_then(|states| member.weigh(states));
        }
        let is_minority = self.is_majority(|it| it.evidence.is_none());
        for member in self.members.values_mut() {
            match member.evidence {
                Some(cause) if is_minority => member.convict(cause),
                _ => member.evidence = None,
            }
        }
        let verdict =
            |(&node, it): (&i32, &Member)| Some(Finding { node, witness: None, cause: it.verdict? });
        let links = self.observations().filter_map(|(witness, peer)| self.faulty_link(witness, peer));
        self.findings = self.members.iter().filter_map(verdict).chain(links).collect();
    }

    fn faulty_link(&self, witness: i32, peer: &ObservedPeer) -> Option<Finding> {
        let causes = [(PeerState::Silent, Cause::Unreachable), (PeerState::Slow, Cause::Slow)];
        let (_, cause) = causes.into_iter().find(|(state, _)| *state as i8 == peer.state)?;
        let is_explained = [witness, peer.broker_id].iter().any(|id| self.members[id].verdict.is_some());
        (!is_explained).then_some(Finding { node: peer.broker_id, witness: Some(witness), cause })
    }
}

impl Member {
    fn advance(&mut self) {
        self.report_age = self.report_age.map(|it| it + TICK);
        self.sanction_in = self.sanction_in.saturating_sub(TICK);
        self.handed_over_for = self.handed_over_for.saturating_sub(TICK);
        self.cut_off_for = if self.is_cut_off() { self.cut_off_for + TICK } else { Duration::ZERO };
        if (CUT_OFF..CUT_OFF + TICK).contains(&self.cut_off_for) {
            self.sanction_in = Duration::ZERO;
        }
        // Nobody checks a fenced broker, so its hold starts when it is back.
        if self.is_active || self.verdict != Some(Cause::Silent) {
            self.healthy_for += TICK;
        }
        self.verdict.take_if(|_| self.healthy_for > self.damper.hold());
    }

    /// Takes what each of its witnesses says.
    fn weigh(&self, states: &[i8]) -> Option<Cause> {
        let count = |state: PeerState| states.iter().filter(|it| **it == state as i8).count();
        let is_agreed = |witnesses: usize| witnesses >= WITNESSES_MIN && 2 * witnesses > states.len();
        let (silent, is_missing) = (count(PeerState::Silent), self.missing_for >= MISSING);
        // After an election, a healthy broker needs some time to find this controller. A stalled one cannot.
        let (is_lost, is_stuck) = match self.report_age {
            Some(_) => (is_missing, is_missing),
            None => (self.missing_for >= SILENCE_MAX, true),
        };
        if is_agreed(silent) {
            Some(if is_missing && silent == states.len() { Cause::Silent } else { Cause::Unreachable })
        } else if is_lost && count(PeerState::LostController) > 0
            || is_stuck && count(PeerState::StalledVoter) > 0
        {
            Some(Cause::NoController)
        } else if is_agreed(silent + count(PeerState::Slow)) {
            Some(Cause::Slow)
        } else {
            // A witness that leads none of its busy partitions has no opinion.
            (count(PeerState::SlowReplica) >= WITNESSES_MIN).then_some(Cause::SlowReplica)
        }
    }

    fn convict(&mut self, cause: Cause) {
        if self.verdict.is_none() {
            self.damper.record_failure(self.healthy_for.saturating_sub(self.damper.hold()));
            self.sanction_in = NOTICE;
        }
        if self.verdict.replace(cause) != Some(cause) && cause == Cause::Silent {
            self.sanction_in = Duration::ZERO;
        }
        self.healthy_for = Duration::ZERO;
    }

    fn is_cut_off(&self) -> bool {
        matches!(self.evidence, Some(Cause::Silent | Cause::Unreachable | Cause::NoController))
    }

    fn is_due(&self) -> bool {
        self.evidence.is_some() && self.sanction_in.is_zero()
    }
}

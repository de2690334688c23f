//! The active controller's verdicts on the reports of the witnesses. They last for one quorum epoch: every
//! report is complete, so the next controller reaches them again at once.

use std::collections::BTreeMap;

use protocol::messages::PeerHealthRequest;
use protocol::messages::peer_health_request::ObservedPeer;

use super::{Cause, FIRST_CONTACT_MS, Finding, PAUSE_MS, PeerState, TICK_MS, takes_part};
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
}

/// One incarnation of a broker.
#[derive(Debug, Default)]
struct Member {
    epoch: i64,
    is_active: bool,
    /// The age of its last report.
    report_age_ms: Option<u64>,
    /// For how long it has not reported while most brokers have.
    missing_ms: u64,
    peers: Vec<ObservedPeer>,
    finds_controller_slow: bool,
    /// What the current reports show.
    evidence: Option<Cause>,
    /// Outlasts the evidence by `hold_ms`.
    verdict: Option<Cause>,
    hold_ms: u64,
    /// The time since there was evidence.
    healthy_ms: u64,
    sanction_in_ms: u64,
}

const PEERS_MAX: usize = 4;
/// One witness cannot tell a sick peer from a broken link.
const WITNESSES_MIN: usize = 2;
/// A broker reports every two ticks.
const MISSING_MS: u64 = 4 * TICK_MS;
const REPORT_LIFETIME_MS: u64 = 1000;
/// Leaders learn of a verdict before the demotion, or they would readmit the broker at once.
const NOTICE_MS: u64 = 2 * TICK_MS;
/// A sick broker can gain partitions, such as those of a new topic.
const REPETITION_MS: u64 = 1000;
const HOLD_MIN_MS: u64 = 1000;
const HOLD_MAX_MS: u64 = 60_000;
/// After this long without evidence, the hold starts from its minimum again.
const PROBATION_MS: u64 = 300_000;

impl Judge {
    pub fn new(image: &Image) -> Self {
        let mut judge = Self::default();
        judge.update_members(image);
        judge
    }

    /// Advances the time by one tick, which came `late_ms` after it was due.
    pub fn tick(&mut self, image: &Image, late_ms: u64) {
        self.update_members(image);
        self.members.values_mut().for_each(Member::advance);
        let hears_most = self.is_majority(|it| it.report_age_ms.is_some_and(|age_ms| age_ms < MISSING_MS));
        let was_paused = late_ms >= PAUSE_MS;
        for member in self.members.values_mut() {
            let is_expected = member.is_active && hears_most && !was_paused;
            member.missing_ms = if is_expected { member.missing_ms + TICK_MS } else { 0 };
            if was_paused || !member.is_active || member.report_age_ms > Some(REPORT_LIFETIME_MS) {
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
        (member.report_age_ms, member.missing_ms) = (Some(0), 0);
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
        member.sanction_in_ms = REPETITION_MS;
        Some(Sanction { broker_id, broker_epoch: member.epoch, cause: member.evidence?, sick })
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
        self.report_age_ms = self.report_age_ms.map(|it| it + TICK_MS);
        self.sanction_in_ms = self.sanction_in_ms.saturating_sub(TICK_MS);
        // Nobody checks a fenced broker, so its hold starts when it is back.
        if self.is_active || self.verdict != Some(Cause::Silent) {
            self.healthy_ms += TICK_MS;
        }
        self.verdict.take_if(|_| self.healthy_ms > self.hold_ms);
    }

    /// Takes what each of its witnesses says.
    fn weigh(&self, states: &[i8]) -> Option<Cause> {
        let count = |state: PeerState| states.iter().filter(|it| **it == state as i8).count();
        let is_agreed = |witnesses: usize| witnesses >= WITNESSES_MIN && 2 * witnesses > states.len();
        let (silent, is_missing) = (count(PeerState::Silent), self.missing_ms >= MISSING_MS);
        // After an election, a healthy broker needs some time to find this controller. A stalled one cannot.
        let (is_lost, is_stuck) = match self.report_age_ms {
            Some(_) => (is_missing, is_missing),
            None => (self.missing_ms >= FIRST_CONTACT_MS, true),
        };
        if is_agreed(silent) {
            Some(if is_missing && silent == states.len() { Cause::Silent } else { Cause::Unreachable })
        } else if is_lost && count(PeerState::LostController) > 0
            || is_stuck && count(PeerState::StalledVoter) > 0
        {
            Some(Cause::NoController)
        } else {
            is_agreed(silent + count(PeerState::Slow)).then_some(Cause::Slow)
        }
    }

    fn convict(&mut self, cause: Cause) {
        if self.verdict.is_none() {
            let doubled_ms = if self.healthy_ms < PROBATION_MS { 2 * self.hold_ms } else { 0 };
            (self.hold_ms, self.sanction_in_ms) = (doubled_ms.clamp(HOLD_MIN_MS, HOLD_MAX_MS), NOTICE_MS);
        }
        if self.verdict.replace(cause) != Some(cause) && cause == Cause::Silent {
            self.sanction_in_ms = 0;
        }
        self.healthy_ms = 0;
    }

    fn is_due(&self) -> bool {
        self.evidence.is_some() && self.sanction_in_ms == 0
    }
}

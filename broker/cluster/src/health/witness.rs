//! One node's checks of its neighbors and of the active controller.
//!
//! A link is judged only against the best link to another node. What affects all links, such as overload or a
//! fault of this node's own network, is evidence against none.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use protocol::ids::Uuid;
use protocol::messages::PeerHealthResponse;
use protocol::messages::peer_health_request::ObservedPeer;

use super::thresholds::{
    EVIDENCE_WINDOW, OUTLIER_FACTOR, SILENCE, SILENCE_MAX, SILENCE_PER_PARTITION, TICK, TICKS_PER_CHECK,
};
use super::{PeerState, Tick, UsualDelay};

/// The other end of a link: one incarnation of a broker, or the active controller of one epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    Broker { id: i32, epoch: i64 },
    Controller { id: i32, epoch: i32 },
}

/// How a request ended.
#[derive(Clone, Copy, Debug)]
pub enum Outcome<'a> {
    Answered {
        response: &'a PeerHealthResponse,
        round_trip: Duration,
    },
    Unanswered,
    /// The node runs, but rejects this one's credentials.
    Denied,
    /// The target has no use for further requests.
    Unwanted,
}

#[derive(Debug)]
pub struct Witness {
    node_id: i32,
    tolerance: Duration,
    /// The shortest wait that can be silence.
    silence: Duration,
    links: BTreeMap<Target, Link>,
    /// The usual round trips to former neighbors, by id. A slow one may be fenced and unfenced.
    former: BTreeMap<i32, (Target, UsualDelay)>,
    ticks: u64,
}

#[derive(Debug, Default)]
struct Link {
    is_in_flight: bool,
    /// The request in flight renews a login.
    is_logging_in: bool,
    /// How long to send nothing.
    backoff: Duration,
    /// The time since the oldest unanswered request.
    waiting: Option<Duration>,
    /// The part of it in which another node answered.
    confirmed: Duration,
    /// The last round trip, and what the peer said of itself.
    answer: Option<(Duration, PeerState)>,
    acks_1_topics: Vec<Uuid>,
    delays: Window,
    usual: UsualDelay,
    /// The wait is too long, whatever the other links do.
    is_overdue: bool,
    is_silent: bool,
    is_slow: bool,
}

/// One value for each of the latest ticks.
#[derive(Debug, Default)]
struct Window(VecDeque<Duration>);

const WINDOW_TICKS: usize = (EVIDENCE_WINDOW.as_millis() / TICK.as_millis()) as usize;
const RETRY_BACKOFF_MAX: Duration = Duration::from_secs(1);
const DENIAL_BACKOFF: Duration = Duration::from_secs(30);

impl Target {
    pub fn id(self) -> i32 {
        match self {
            Self::Broker { id, .. } | Self::Controller { id, .. } => id,
        }
    }

    pub fn is_controller(self) -> bool {
        matches!(self, Self::Controller { .. })
    }
}

impl Witness {
    pub fn new(node_id: i32, tolerance: Duration) -> Self {
        Self {
            node_id,
            tolerance,
            silence: SILENCE,
            links: BTreeMap::new(),
            former: BTreeMap::new(),
            ticks: 0,
        }
    }

    /// Checks these targets from now on, in a cluster of this many partitions.
    pub fn watch(&mut self, targets: &[Target], partitions: usize) {
        self.silence = SILENCE + SILENCE_PER_PARTITION * u32::try_from(partitions).unwrap_or(u32::MAX);
        self.links.retain(|target, link| {
            let is_kept = targets.contains(target);
            if !is_kept && !target.is_controller() {
                self.former.insert(target.id(), (*target, link.usual));
            }
            is_kept
        });
        for target in targets {
            self.links.entry(*target).or_insert_with(|| {
                let former = self.former.get(&target.id()).filter(|(it, _)| it == target);
                Link { usual: former.map(|(_, usual)| *usual).unwrap_or_default(), ..Link::default() }
            });
        }
    }

    /// Advances the time by one tick. Returns whom to send a request.
    pub fn tick(&mut self, tick: Tick) -> Vec<Target> {
        self.ticks += 1;
        self.links.values_mut().for_each(|link| link.advance(tick.was_paused));
        let mut targets: Vec<Target> = self.links.keys().copied().collect();
        targets.iter().for_each(|target| self.assess(*target, tick.lateness));
        if !self.ticks.is_multiple_of(TICKS_PER_CHECK.into()) {
            // A witness of a fault also needs the verdict soon.
            targets.retain(|it| it.is_controller() && self.has_complaint());
        }
        targets
    }

    fn assess(&mut self, target: Target, lateness: Duration) {
        let (tolerance, link) = (self.tolerance, &self.links[&target]);
        let limit = OUTLIER_FACTOR * link.usual.get().unwrap_or_default() + tolerance;
        let is_delayed = link.delay() > Some(limit);
        let needs_reference = is_delayed || link.waiting.is_some();
        let references = self.others(target).filter(|it| needs_reference && it.is_answering());
        let reference = references.map(|it| it.delays.max()).min();
        let link = self.links.get_mut(&target).expect("the target is watched");
        if let Some(waiting) = link.waiting {
            let common = reference.unwrap_or_default().max(lateness);
            let timeout = link.timeout(common).max(self.silence) + tolerance;
            link.confirmed = (link.confirmed + reference.map_or(Duration::ZERO, |_| TICK)).min(waiting);
            link.is_overdue |= waiting >= timeout;
            link.is_silent |= link.confirmed >= timeout;
        }
        let stands_out =
            |reference: Duration| link.delays.min() > limit.max(OUTLIER_FACTOR * reference + tolerance);
        link.is_slow = is_delayed && (link.is_slow || reference.is_some_and(stands_out));
        if let Some(delay) = link.delay()
            && !link.is_slow
        {
            link.usual.learn(if link.usual.get().is_some() { delay.min(limit) } else { delay }, TICK);
        }
    }

    /// The links that lead neither to the target's node nor to this one.
    fn others(&self, target: Target) -> impl Iterator<Item = &Link> {
        let excluded = [target.id(), self.node_id];
        self.links.iter().filter(move |(it, _)| !excluded.contains(&it.id())).map(|(_, link)| link)
    }

    /// Returns whether a request may be sent now. If so, its outcome must be [recorded](Self::record).
    pub fn start_request(&mut self, target: Target, needs_login: bool) -> bool {
        let is_ready = |link: &&mut Link| !link.is_in_flight && link.backoff.is_zero();
        let Some(link) = self.links.get_mut(&target).filter(is_ready) else { return false };
        (link.is_in_flight, link.is_logging_in) = (true, needs_login && link.waiting.is_none());
        link.waiting.get_or_insert_default();
        true
    }

    pub fn record(&mut self, target: Target, outcome: Outcome<'_>) {
        let Some(link) = self.links.get_mut(&target) else { return };
        link.is_in_flight = false;
        match outcome {
            Outcome::Answered { response, round_trip } => {
                let state = match (response.is_voter_stalled, response.has_lost_controller) {
                    (true, _) => PeerState::StalledVoter,
                    (false, true) => PeerState::LostController,
                    (false, false) => PeerState::Healthy,
                };
                (link.answer, link.waiting) = (Some((round_trip, state)), None);
                link.acks_1_topics.clone_from(&response.acks_one_topics);
                link.restart_wait();
            }
            Outcome::Unanswered => {
                link.backoff = (link.waiting.unwrap_or_default() / 4).min(RETRY_BACKOFF_MAX)
            }
            Outcome::Denied => *link = Link { backoff: DENIAL_BACKOFF, ..Link::default() },
            Outcome::Unwanted => *link = Link { backoff: Duration::MAX, ..Link::default() },
        }
    }

    /// The report for the controller, given the brokers that this one's leaders find slow. It leaves out a peer
    /// whose state is in doubt.
    pub fn observations(&self, slow_replicas: &[i32]) -> Vec<ObservedPeer> {
        let observe = |(target, link): (&Target, &Link)| {
            let Target::Broker { id, epoch } = *target else { return None };
            let state = match link.state() {
                None | Some(PeerState::Healthy) if slow_replicas.contains(&id) => PeerState::SlowReplica,
                state => state?,
            };
            // A silent broker cannot name them itself to a controller that has just been elected.
            let acks_one_topics =
                if state == PeerState::Healthy { Vec::new() } else { link.acks_1_topics.clone() };
            Some(ObservedPeer { broker_id: id, broker_epoch: epoch, state: state as i8, acks_one_topics })
        };
        self.links.iter().filter_map(observe).collect()
    }

    fn has_complaint(&self) -> bool {
        self.links.values().any(|link| link.state().is_some_and(|it| it != PeerState::Healthy))
    }

    /// Whether the active controller does not answer, through whoever's fault.
    pub fn has_lost_controller(&self) -> bool {
        self.links.iter().any(|(target, link)| target.is_controller() && link.is_overdue)
    }

    pub fn is_controller_slow(&self) -> bool {
        self.links.iter().any(|(target, link)| target.is_controller() && link.is_slow)
    }

    /// The epoch of a controller that has fallen silent. One that never answered may not know the request. A
    /// node without another link has no comparison, and relies on the pre-vote.
    pub fn silent_controller(&self) -> Option<i32> {
        self.links.iter().find_map(|(&target, link)| {
            let Target::Controller { epoch, .. } = target else { return None };
            let is_silent = link.is_silent || link.is_overdue && self.others(target).next().is_none();
            (is_silent && link.answer.is_some()).then_some(epoch)
        })
    }
}

impl Link {
    fn advance(&mut self, was_paused: bool) {
        self.backoff = self.backoff.saturating_sub(TICK);
        self.waiting = self.waiting.map(|it| it + TICK);
        if was_paused {
            self.restart_wait();
        }
        if let Some(delay) = self.delay() {
            self.delays.push(delay);
        }
    }

    fn restart_wait(&mut self) {
        (self.waiting, self.confirmed) = (self.waiting.map(|_| Duration::ZERO), Duration::ZERO);
        (self.is_overdue, self.is_silent) = (false, false);
    }

    /// The last round trip, or the current wait if that is longer.
    fn delay(&self) -> Option<Duration> {
        self.answer.map(|(round_trip, _)| round_trip.max(self.waiting.unwrap_or_default()))
    }

    fn is_answering(&self) -> bool {
        self.answer.is_some_and(|(round_trip, _)| self.waiting.unwrap_or_default() <= 2 * round_trip)
    }

    fn timeout(&self, common: Duration) -> Duration {
        match self.answer.filter(|_| !self.is_logging_in) {
            Some((round_trip, _)) => (OUTLIER_FACTOR * common.max(round_trip)).min(SILENCE_MAX),
            None => SILENCE_MAX,
        }
    }

    fn state(&self) -> Option<PeerState> {
        match (self.is_silent, self.is_slow) {
            (true, _) => Some(PeerState::Silent),
            (false, true) => Some(PeerState::Slow),
            (false, false) => self.answer.filter(|_| self.is_answering()).map(|(_, state)| state),
        }
    }
}

impl Window {
    fn push(&mut self, value: Duration) {
        if self.is_full() {
            self.0.pop_front();
        }
        self.0.push_back(value);
    }

    fn is_full(&self) -> bool {
        self.0.len() == WINDOW_TICKS
    }

    /// Zero until the window is full.
    fn min(&self) -> Duration {
        self.0.iter().copied().min().filter(|_| self.is_full()).unwrap_or_default()
    }

    fn max(&self) -> Duration {
        self.0.iter().copied().max().unwrap_or_default()
    }
}

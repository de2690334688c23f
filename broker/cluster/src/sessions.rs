//! The sessions of the brokers: the active controller's transient state, which it rebuilds from heartbeats
//! after each election.
//!
//! Whether a broker is fenced is recorded in the metadata. A session only decides when that has to change:
//! at the broker's request ([`heartbeat`]), when its heartbeats stop, or as soon as its process is known to
//! be gone ([`detector`]).

mod detector;
mod heartbeat;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::messages::BrokerRegistrationRequest;

use crate::controller::BrokerEpoch;
use crate::health::PauseDetector;
use crate::machine::Uptime;
use crate::metadata::{Broker, Image};
use detector::FailureDetector;
pub use detector::{Probe, ProbeOutcome, ProbeTarget};
pub use heartbeat::Transition;

/// What a controller knows about the liveness of the brokers.
#[derive(Debug)]
pub struct BrokerSessions {
    timeout_ms: i64,
    now: Uptime,
    /// The clock of the sessions. It skips the time in which this controller was stalled, because the
    /// heartbeats of that time have not been read yet.
    clock_ms: i64,
    pauses: PauseDetector,
    role: ControllerRole,
    /// The offset of the image that the sessions were last compared with.
    image_offset: Option<i64>,
    /// Empty unless this controller is active. Kafka: a new incarnation has none until its first heartbeat.
    sessions: BTreeMap<i32, Session>,
    /// `None` if fast failover is disabled.
    detector: Option<FailureDetector>,
}

/// This controller's place in its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ControllerRole {
    /// The quorum epoch in which it is the active controller.
    pub active_epoch: Option<i32>,
    /// The broker of a single node. It sends no heartbeats, and lives as long as this controller.
    pub local_broker: Option<i32>,
}

/// Why a broker has to be fenced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// Its heartbeat connection is gone and its listener refuses connections.
    Down,
    SessionExpired,
}

/// One incarnation of a broker.
#[derive(Debug)]
struct Session {
    epoch: i64,
    expires_ms: i64,
    is_down: bool,
    /// A restarted process of this broker waits to be registered.
    has_successor: bool,
    /// The connection of the last heartbeat, while it is open.
    connection: Option<u64>,
    /// The offset that the broker last reported as applied.
    metadata_offset: i64,
    /// In a controlled shutdown, the offset at which the broker had lost its leaderships.
    shutdown_offset: Option<i64>,
}

/// The clock is read this many times per session timeout.
const TICKS_PER_TIMEOUT: i64 = 16;

impl BrokerSessions {
    pub fn new(timeout_ms: i64, fast_failover: bool, now: Uptime) -> Self {
        let mut pauses = PauseDetector::new(duration(tick_ms(timeout_ms)));
        pauses.tick(duration(now.0));
        Self {
            timeout_ms,
            now,
            clock_ms: 0,
            pauses,
            role: ControllerRole::default(),
            image_offset: None,
            sessions: BTreeMap::new(),
            detector: fast_failover.then(FailureDetector::default),
        }
    }

    /// Catches up with the time, the metadata and the quorum. Call it before any other method, with the
    /// image that is passed to that method.
    pub fn update(&mut self, image: &Image, role: ControllerRole, now: Uptime) {
        self.clock_ms += self.pauses.tick(duration(now.0)).running.as_millis() as i64;
        self.now = now;
        if (self.role, self.image_offset) == (role, Some(image.offset)) {
            return;
        }
        if self.role.active_epoch != role.active_epoch {
            self.sessions.clear();
        }
        (self.role, self.image_offset) = (role, Some(image.offset));
        self.sessions.retain(|id, it| image.brokers.get(id).is_some_and(|broker| broker.epoch == it.epoch));
        let watched =
            || image.brokers.values().filter(|it| !it.is_fenced && Some(it.id) != role.local_broker);
        if role.active_epoch.is_some() {
            // Kafka: a new controller gives every unfenced broker a full session.
            let expires_ms = self.clock_ms + self.timeout_ms;
            for broker in watched() {
                self.sessions.entry(broker.id).or_insert_with(|| Session::new(broker, expires_ms));
            }
        }
        if let Some(detector) = &mut self.detector {
            detector.watch(watched(), now);
        }
    }

    /// When to call [`Self::update`], [`Self::failed_broker`] and [`Self::take_probes`] again, at the latest.
    pub fn deadline(&self) -> Option<Uptime> {
        let remaining = self.sessions.values().map(|it| it.expires_ms - self.clock_ms).filter(|ms| *ms > 0);
        // A heartbeat may start a session at any time, except on a single node.
        let is_timing = self.role.active_epoch.is_some() && self.role.local_broker.is_none();
        let wait_ms = remaining.chain(is_timing.then_some(i64::MAX)).min();
        let tick = wait_ms.map(|ms| Uptime(self.now.0 + ms.min(tick_ms(self.timeout_ms))));
        let probe = self.detector.as_ref().and_then(|it| it.deadline(|id| is_suspect(&self.sessions, id)));
        tick.into_iter().chain(probe).min()
    }

    /// Whether the registered incarnation of the broker may still be running, so that another one must be
    /// rejected.
    pub fn is_id_in_use(&self, image: &Image, request: &BrokerRegistrationRequest) -> bool {
        let Some(broker) = image.brokers.get(&request.broker_id) else { return false };
        if self.role.local_broker == Some(broker.id) {
            return true;
        }
        let Some(session) = self.sessions.get(&broker.id) else { return false };
        session.expires_ms > self.clock_ms && !self.is_restart(broker, request)
    }

    /// Whether the newcomer holds the lock of one of the broker's directories, and no heartbeat connection
    /// contradicts that.
    fn is_restart(&self, broker: &Broker, request: &BrokerRegistrationRequest) -> bool {
        self.detector.is_some()
            && self.sessions.get(&broker.id).is_some_and(|session| session.connection.is_none())
            && broker.log_dirs.iter().any(|dir| request.log_dirs.contains(dir))
    }

    /// Returns a missing broker that must return or be fenced before this restarted one may register. A
    /// registration takes the broker out of its ISRs, and a partition can then only be led by the member that
    /// left last. After a power loss of the whole cluster, that must not be the machine that stays down.
    pub fn awaited_broker(&mut self, image: &Image, request: &BrokerRegistrationRequest) -> Option<i32> {
        let broker = image.brokers.get(&request.broker_id)?;
        if broker.is_fenced || !self.is_restart(broker, request) {
            return None;
        }
        self.sessions.get_mut(&broker.id)?.has_successor = true;
        let is_missing = |(id, session): &(&i32, &Session)| {
            is_unfenced(image, **id) && session.connection.is_none() && !session.has_successor
        };
        self.sessions.iter().find(is_missing).map(|(id, _)| *id)
    }

    /// Returns whether the connection carried a broker's heartbeats. That broker is then probed.
    pub fn connection_closed(&mut self, connection: u64) -> bool {
        let mut is_any = false;
        for (id, session) in self.sessions.iter_mut().filter(|(_, it)| it.connection == Some(connection)) {
            (session.connection, is_any) = (None, true);
            if let Some(detector) = &mut self.detector {
                detector.probe_now(*id, self.now);
            }
        }
        is_any
    }

    /// Returns the probes that are due. Each must be reported to [`Self::record_probe`].
    pub fn take_probes(&mut self, image: &Image) -> Vec<Probe> {
        let Some(detector) = &mut self.detector else { return Vec::new() };
        detector.take_probes(image, self.now, |id| is_suspect(&self.sessions, id))
    }

    pub fn record_probe(&mut self, probe: &Probe, outcome: ProbeOutcome) {
        let id = probe.broker.broker_id;
        let is_down = self.detector.as_mut().is_some_and(|it| it.record(probe, outcome, self.now));
        if is_down
            && is_suspect(&self.sessions, id)
            && let Some(session) = self.sessions.get_mut(&id)
        {
            (session.is_down, session.expires_ms) = (true, self.clock_ms);
        }
    }

    /// Returns a broker that has to be fenced. Brokers are fenced one at a time, so that the elections for
    /// each see the outcome of those before. Those that have restarted come last, and so stay eligible.
    pub fn failed_broker(&self, image: &Image) -> Option<(BrokerEpoch, Failure)> {
        let has_failed = |(id, session): &(&i32, &Session)| {
            let is_expired = session.expires_ms <= self.clock_ms;
            is_expired && is_unfenced(image, **id) && self.role.local_broker != Some(**id)
        };
        let failed = self.sessions.iter().filter(has_failed);
        let (&broker_id, session) = failed.min_by_key(|(_, session)| session.has_successor)?;
        let failure = if session.is_down { Failure::Down } else { Failure::SessionExpired };
        Some((BrokerEpoch { broker_id, broker_epoch: session.epoch }, failure))
    }
}

fn tick_ms(timeout_ms: i64) -> i64 {
    (timeout_ms / TICKS_PER_TIMEOUT).max(1)
}

fn duration(ms: i64) -> Duration {
    Duration::from_millis(ms.max(0).unsigned_abs())
}

fn is_unfenced(image: &Image, broker_id: i32) -> bool {
    image.brokers.get(&broker_id).is_some_and(|broker| !broker.is_fenced)
}

/// Whether the broker's heartbeat connection has closed, or it has not contacted this controller yet.
fn is_suspect(sessions: &BTreeMap<i32, Session>, broker_id: i32) -> bool {
    sessions.get(&broker_id).is_some_and(|session| session.connection.is_none() && !session.is_down)
}

impl Session {
    fn new(broker: &Broker, expires_ms: i64) -> Self {
        Self {
            epoch: broker.epoch,
            expires_ms,
            is_down: false,
            has_successor: false,
            connection: None,
            metadata_offset: -1,
            shutdown_offset: None,
        }
    }
}

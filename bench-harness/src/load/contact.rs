//! Cluster connectivity, shared by senders and readers: tracks partition leaders, opens connections through
//! the connector thread, and times out unreachable brokers.

use std::io;
use std::sync::Arc;

use protocol::api_key::ApiKey;

use super::plan::Plan;
use super::signals::Signals;
use super::wire::Wire;
use crate::client::error::ClientError;
use crate::client::link::Link;
use crate::client::poller::Poller;
use crate::client::scout::{Call, Errand, News, Scout};
use crate::clock::NS_PER_MS;

/// The backoff between retries.
pub(super) const PAUSE_NS: i64 = 100 * NS_PER_MS;
/// How often to poll the connector while it has pending tasks.
const NEWS_NS: i64 = 2 * NS_PER_MS;

pub(super) struct Contact {
    plan: Arc<Plan>,
    signals: Arc<Signals>,
    pub(super) scout: Scout,
    /// The leader of each slot.
    pub(super) leaders: Vec<Option<i32>>,
    is_asking: bool,
    ask_at_ns: i64,
    /// When the current outage started; `None` if all connections are up.
    down_since_ns: Option<i64>,
}

/// An event that a sender or reader must handle.
pub(super) enum Tidings {
    /// Partition leaders have changed.
    Moved,
    Dialed {
        ticket: u64,
        call: Result<Call, ClientError>,
    },
    /// Earliest and latest offsets by slot; `None` if the lookup failed.
    Bounds {
        ticket: u64,
        bounds: Option<(Vec<i64>, Vec<i64>)>,
    },
}

impl Contact {
    pub(super) fn new(plan: &Arc<Plan>, signals: &Arc<Signals>) -> Self {
        Self {
            plan: Arc::clone(plan),
            signals: Arc::clone(signals),
            scout: Scout::send_out(&plan.bootstrap, plan.topics.clone()),
            leaders: vec![None; plan.topics.slots() as usize],
            is_asking: false,
            ask_at_ns: 0,
            down_since_ns: None,
        }
    }

    /// When to poll for events next.
    pub(super) fn next_look_ns(&self, now_ns: i64) -> i64 {
        if self.scout.out > 0 { now_ns + NEWS_NS } else { i64::MAX }
    }

    pub(super) fn knows_all_leaders(&self) -> bool {
        self.leaders.iter().all(Option::is_some)
    }

    /// Schedules a leader lookup, because the known leaders may be stale.
    pub(super) fn doubt_leaders(&mut self, now_ns: i64) {
        self.ask_at_ns = self.ask_at_ns.min(now_ns);
    }

    /// Records that a connection was lost.
    pub(super) fn lost(&mut self, now_ns: i64) {
        self.doubt_leaders(now_ns);
        self.down_since_ns.get_or_insert(now_ns);
    }

    pub(super) fn ask_if_due(&mut self, now_ns: i64) {
        if now_ns >= self.ask_at_ns && !self.is_asking {
            self.ask_at_ns = i64::MAX;
            self.is_asking = true;
            self.scout.ask(Errand::Leaders);
        }
    }

    /// Returns the next event, if any.
    pub(super) fn tidings(&mut self, now_ns: i64) -> Option<Tidings> {
        loop {
            match self.scout.news()? {
                News::Leaders(leaders) => {
                    self.is_asking = false;
                    if leaders.iter().any(Option::is_none) {
                        self.ask_at_ns = now_ns + PAUSE_NS;
                    }
                    if leaders != self.leaders {
                        self.leaders = leaders;
                        return Some(Tidings::Moved);
                    }
                }
                News::NoLeaders(error) => {
                    self.is_asking = false;
                    self.ask_at_ns = now_ns + PAUSE_NS;
                    if !error.is_retriable() {
                        self.signals.fail(|| error.to_string());
                    }
                }
                News::Dialed { ticket, call } => return Some(Tidings::Dialed { ticket, call }),
                News::Bounds { ticket, bounds } => {
                    return Some(Tidings::Bounds { ticket, bounds: bounds.ok() });
                }
            }
        }
    }

    /// Has the connector open a connection for `socket` if it is down.
    pub(super) fn dial(&mut self, wire: &mut Wire, ticket: u64, node: i32) {
        if wire.is_down() {
            wire.dial();
            self.scout.ask(Errand::Dial { ticket, node });
        }
    }

    /// Attaches a newly opened connection to `socket` and selects the version of its one API. On error,
    /// `socket` stays down.
    pub(super) fn connect(
        &mut self,
        wire: &mut Wire,
        call: Result<Call, ClientError>,
        (api, version_max): (ApiKey, i16),
        poller: &Poller,
        token: u64,
    ) -> io::Result<()> {
        wire.hang_up();
        let call = call.map_err(|error| {
            if !error.is_retriable() {
                self.signals.fail(|| error.to_string());
            }
            io::Error::other(error.to_string())
        })?;
        let Some(version) = call.served.version(api, version_max) else {
            self.signals.fail(|| format!("the broker and this client have no version of {api} in common"));
            return Err(io::ErrorKind::Unsupported.into());
        };
        let link = Link::new(call.stream)?;
        poller.add(&link, token)?;
        wire.connect(link, version);
        // Opening thousands of connections takes time, so any successful connection resets the outage timer.
        self.down_since_ns = None;
        Ok(())
    }

    /// Fails the run if brokers have been unreachable for longer than the outage timeout.
    pub(super) fn judge_patience(&mut self, is_connected: bool, now_ns: i64) {
        if is_connected {
            self.down_since_ns = None;
            return;
        }
        let since_ns = *self.down_since_ns.get_or_insert(now_ns);
        let patience = self.plan.patience;
        if now_ns - since_ns > patience.as_nanos() as i64 {
            let bootstrap = &self.plan.bootstrap;
            self.signals.fail(|| format!("no response from {bootstrap} for {} s", patience.as_secs()));
        }
    }
}

//! Cluster connectivity, shared by senders and readers: tracks partition leaders, opens connections through
//! the connector thread, and times out unreachable brokers.

use std::io;
use std::sync::Arc;

use protocol::api_key::ApiKey;

use super::plan::Plan;
use super::signals::Signals;
use super::socket::BrokerSocket;
use crate::client::connector::{Connector, ConnectorResult, ConnectorTask, OpenConnection};
use crate::client::error::ClientError;
use crate::client::link::Link;
use crate::client::poller::Poller;
use crate::clock::NS_PER_MS;

/// The backoff between retries.
pub(super) const RETRY_BACKOFF_NS: i64 = 100 * NS_PER_MS;
/// How often to poll the connector while it has pending tasks.
const CONNECTOR_POLL_NS: i64 = 2 * NS_PER_MS;

pub(super) struct ClusterView {
    plan: Arc<Plan>,
    signals: Arc<Signals>,
    pub(super) connector: Connector,
    /// The leader of each slot.
    pub(super) leaders: Vec<Option<i32>>,
    is_refreshing: bool,
    refresh_at_ns: i64,
    /// No lookup starts before this time, however many connections ask for one.
    backoff_until_ns: i64,
    /// When the current outage started; `None` if all connections are up.
    down_since_ns: Option<i64>,
}

/// An event that a sender or reader must handle.
pub(super) enum ClusterEvent {
    /// Partition leaders have changed.
    LeadersChanged,
    Connected {
        ticket: u64,
        connection: Result<OpenConnection, ClientError>,
    },
    /// Earliest and latest offsets by slot; `None` if the lookup failed.
    Bounds {
        ticket: u64,
        bounds: Option<(Vec<i64>, Vec<i64>)>,
    },
}

impl ClusterView {
    pub(super) fn new(plan: &Arc<Plan>, signals: &Arc<Signals>) -> Self {
        Self {
            plan: Arc::clone(plan),
            signals: Arc::clone(signals),
            connector: Connector::spawn(&plan.bootstrap, &plan.security, plan.topics.clone()),
            leaders: vec![None; plan.topics.slots() as usize],
            is_refreshing: false,
            refresh_at_ns: 0,
            backoff_until_ns: 0,
            down_since_ns: None,
        }
    }

    /// When to poll for events next.
    pub(super) fn next_poll_ns(&self, now_ns: i64) -> i64 {
        if self.connector.pending > 0 { now_ns + CONNECTOR_POLL_NS } else { self.next_refresh_ns() }
    }

    fn next_refresh_ns(&self) -> i64 {
        self.refresh_at_ns.max(self.backoff_until_ns)
    }

    pub(super) fn knows_all_leaders(&self) -> bool {
        self.leaders.iter().all(Option::is_some)
    }

    /// Schedules a leader lookup, because the known leaders may be stale.
    pub(super) fn invalidate_leaders(&mut self, now_ns: i64) {
        self.refresh_at_ns = self.refresh_at_ns.min(now_ns);
    }

    /// Records that a connection was lost.
    pub(super) fn on_disconnect(&mut self, now_ns: i64) {
        self.invalidate_leaders(now_ns);
        self.down_since_ns.get_or_insert(now_ns);
    }

    pub(super) fn refresh_leaders_if_due(&mut self, now_ns: i64) {
        if now_ns >= self.next_refresh_ns() && !self.is_refreshing {
            self.refresh_at_ns = i64::MAX;
            self.backoff_until_ns = now_ns + RETRY_BACKOFF_NS;
            self.is_refreshing = true;
            self.connector.look_up_leaders();
        }
    }

    /// Returns the next event, if any.
    pub(super) fn next_event(&mut self, now_ns: i64) -> Option<ClusterEvent> {
        loop {
            match self.connector.results()? {
                ConnectorResult::Leaders(leaders) => {
                    self.is_refreshing = false;
                    if leaders.iter().any(Option::is_none) {
                        self.refresh_at_ns = now_ns + RETRY_BACKOFF_NS;
                    }
                    if leaders != self.leaders {
                        self.leaders = leaders;
                        return Some(ClusterEvent::LeadersChanged);
                    }
                }
                ConnectorResult::LeaderLookupFailed(error) => {
                    self.is_refreshing = false;
                    self.refresh_at_ns = now_ns + RETRY_BACKOFF_NS;
                    if !error.is_retriable() {
                        self.signals.fail(|| error.to_string());
                    }
                }
                ConnectorResult::Connected { ticket, connection } => {
                    // The cluster names a dead broker as a leader until it has noticed the failure.
                    if connection.is_err() {
                        self.invalidate_leaders(now_ns);
                    }
                    return Some(ClusterEvent::Connected { ticket, connection });
                }
                ConnectorResult::Bounds { ticket, bounds } => {
                    return Some(ClusterEvent::Bounds { ticket, bounds: bounds.ok() });
                }
            }
        }
    }

    /// Has the connector open a connection for `socket` if it is down.
    pub(super) fn start_connecting(&mut self, socket: &mut BrokerSocket, ticket: u64, node: i32) {
        if socket.is_down() {
            socket.start_connecting();
            self.connector.submit(ConnectorTask::Connect { ticket, node });
        }
    }

    /// Attaches a newly opened connection to `socket` and selects the version of its one API. On error,
    /// `socket` stays down.
    pub(super) fn connect(
        &mut self,
        socket: &mut BrokerSocket,
        connection: Result<OpenConnection, ClientError>,
        (api, version_max): (ApiKey, i16),
        poller: &Poller,
        token: u64,
    ) -> io::Result<()> {
        socket.disconnect();
        let connection = connection.map_err(|error| {
            if !error.is_retriable() {
                self.signals.fail(|| error.to_string());
            }
            io::Error::other(error.to_string())
        })?;
        let Some(version) = connection.versions.version(api, version_max) else {
            self.signals.fail(|| format!("the broker and this client have no version of {api} in common"));
            return Err(io::ErrorKind::Unsupported.into());
        };
        let link = Link::new(connection.stream)?;
        poller.add(&link, token)?;
        socket.connect(link, version);
        // Opening thousands of connections takes time, so any successful connection resets the outage timer.
        self.down_since_ns = None;
        Ok(())
    }

    /// Fails the run if brokers have been unreachable for longer than the outage timeout.
    pub(super) fn check_outage_timeout(&mut self, is_connected: bool, now_ns: i64) {
        if is_connected {
            self.down_since_ns = None;
            return;
        }
        let since_ns = *self.down_since_ns.get_or_insert(now_ns);
        let timeout = self.plan.outage_timeout;
        if now_ns - since_ns > timeout.as_nanos() as i64 {
            let bootstrap = &self.plan.bootstrap;
            self.signals.fail(|| format!("no response from {bootstrap} for {} s", timeout.as_secs()));
        }
    }
}

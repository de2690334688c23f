//! Counts each connection's traffic for the activity accounting and the metrics, and sums it up by client.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use cluster::access::Principal;
use protocol::primitives::Reader;
use reactor::{budget, host};
use storage::disk::Class;

use super::{Caller, Connections, UNKNOWN_SOFTWARE};
use crate::flight_recorder::trace::TraceSlot;
use crate::memory::Charge;
use crate::metrics::software::ClientSoftware;
use crate::metrics::users::{UserBytes, UserTraffic};

/// A longer client id is truncated to this many bytes.
const CLIENT_ID_BYTES_MAX: usize = 255;
/// Most clients that are remembered for connections that closed since the last tick. The rest are summed.
const CLOSED_CLIENTS_MAX: usize = 1024;
const CONNECTIONS_PER_STEP: usize = 128;

/// One connection's counts since the last tick.
#[derive(Default)]
pub(crate) struct ConnectionMeter {
    /// When the connection last read from its socket.
    pub(crate) read_ns: Cell<u64>,
    counts: Cell<ClientCounts>,
    client_id: RefCell<Option<Arc<str>>>,
    /// The client id is read once per tick, not from every request.
    is_client_id_current: Cell<bool>,
    /// Passes from the connection to the handler of a large Produce request.
    records_charge: Cell<Option<Arc<Charge>>>,
    /// Passed from a slow request to the writer of its response.
    pub(crate) trace: TraceSlot,
}

impl ConnectionMeter {
    pub(crate) fn replace_records_charge(&self, charge: Option<Charge>) -> Option<Arc<Charge>> {
        self.records_charge.replace(charge.map(Arc::new))
    }

    pub(crate) fn client_id(&self) -> Option<Arc<str>> {
        self.client_id.borrow().clone()
    }
}

/// The traffic of one or more connections.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ClientCounts {
    /// The connections that had traffic.
    pub(crate) connections: u32,
    pub(crate) requests: u64,
    pub(crate) received_bytes: u64,
    pub(crate) sent_bytes: u64,
}

impl ClientCounts {
    fn add(&mut self, other: Self) {
        self.connections += other.connections;
        self.requests += other.requests;
        self.received_bytes += other.received_bytes;
        self.sent_bytes += other.sent_bytes;
    }
}

/// Connections with the same key count as one client.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ClientKey {
    pub(crate) host: IpAddr,
    pub(crate) client_id: Option<Arc<str>>,
    pub(crate) principal: Arc<Principal>,
}

/// Counts by client. `None` stands for the clients beyond the limit.
pub(crate) type CountsByClient = BTreeMap<Option<ClientKey>, ClientCounts>;

/// The connections of a core that have had traffic since the last tick.
#[derive(Default)]
pub(super) struct ActiveConnections {
    ids: RefCell<Vec<u64>>,
    closed: RefCell<CountsByClient>,
    /// The sums of all counts that have been taken from connections.
    users: RefCell<UserTraffic>,
}

impl ActiveConnections {
    pub(super) fn new(named_users_max: usize) -> Self {
        Self { users: UserTraffic::new(named_users_max).into(), ..Self::default() }
    }

    /// Keeps the counts of a connection that has closed or migrated until the next tick.
    pub(super) fn record_close(&self, caller: &Caller) {
        let Some((key, counts)) = self.take_counts(caller) else { return };
        let (key, mut closed) = (Some(key), self.closed.borrow_mut());
        let key = if closed.len() < CLOSED_CLIENTS_MAX || closed.contains_key(&key) { key } else { None };
        closed.entry(key).or_default().add(counts);
    }

    /// `None` if the connection has had no traffic.
    fn take_counts(&self, caller: &Caller) -> Option<(ClientKey, ClientCounts)> {
        let counts = Some(caller.meter.counts.take()).filter(|counts| counts.connections > 0)?;
        caller.meter.is_client_id_current.set(false);
        let (client_id, principal) = (caller.meter.client_id(), caller.principal());
        let bytes = UserBytes { received: counts.received_bytes, sent: counts.sent_bytes };
        self.users.borrow_mut().count(&principal.name, bytes, host().now_ns());
        Some((ClientKey { host: caller.peer.ip().to_canonical(), client_id, principal }, counts))
    }
}

impl Connections {
    /// Counts a request of the connection `id`. `frame` has no length prefix.
    #[inline]
    pub(crate) fn count_request(&self, id: u64, caller: &Caller, frame: &[u8]) {
        let meter = &caller.meter;
        // Before authentication, a frame may be a bare SASL token, which contains a password.
        if !meter.is_client_id_current.get() && caller.identity.borrow().authentication.is_established() {
            meter.client_id.replace(client_id_of(frame));
            meter.is_client_id_current.set(true);
        }
        let received_bytes = frame.len() as u64;
        self.count(id, caller, ClientCounts { requests: 1, received_bytes, ..ClientCounts::default() });
    }

    pub(crate) fn count_sent(&self, id: u64, caller: &Caller, bytes: u64) {
        self.count(id, caller, ClientCounts { sent_bytes: bytes, ..ClientCounts::default() });
    }

    fn count(&self, id: u64, caller: &Caller, traffic: ClientCounts) {
        if caller.controller.is_some() {
            return;
        }
        let mut counts = caller.meter.counts.get();
        if counts.connections == 0 {
            counts.connections = 1;
            self.active.ids.borrow_mut().push(id);
        }
        counts.add(traffic);
        caller.meter.counts.set(counts);
    }

    /// Returns and resets the counts of all clients. Idle connections are not visited.
    pub(crate) async fn take_client_counts(&self) -> CountsByClient {
        let (ids, mut clients) = (self.active.ids.take(), self.active.closed.take());
        for (step, ids) in ids.chunks(CONNECTIONS_PER_STEP).enumerate() {
            if step > 0 {
                host().yield_as(Class::Background).await;
            }
            let open = self.open.borrow();
            for (key, counts) in ids.iter().filter_map(|id| self.active.take_counts(&open.get(id)?.caller)) {
                clients.entry(Some(key)).or_default().add(counts);
            }
        }
        clients
    }

    pub(crate) fn user_traffic(&self) -> UserTraffic {
        self.active.users.borrow().clone()
    }

    /// Counts the connections to broker listeners. Only an authenticated client can name a series.
    pub(crate) async fn count_software(&self) -> ClientSoftware {
        let mut counts = ClientSoftware::default();
        let ids: Vec<u64> = self.open.borrow().keys().copied().collect();
        for (step, ids) in ids.chunks(CONNECTIONS_PER_STEP).enumerate() {
            if step > 0 {
                budget::yield_if_spent().await;
            }
            let open = self.open.borrow();
            let callers = ids.iter().filter_map(|id| Some(&open.get(id)?.caller));
            for caller in callers.filter(|it| it.controller.is_none()) {
                let info = caller.client_info.borrow();
                let software = info.software.as_deref().unwrap_or(UNKNOWN_SOFTWARE);
                counts.count(caller.identity.borrow().authentication.is_established().then_some(software), 1);
            }
        }
        counts
    }
}

fn client_id_of(frame: &[u8]) -> Option<Arc<str>> {
    // The API key, the version and the correlation id come first.
    let id = Reader::new(frame.get(8..)?).string_bytes(false).ok()??;
    Some(String::from_utf8_lossy(&id[..id.len().min(CLIENT_ID_BYTES_MAX)]).into())
}

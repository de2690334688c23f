//! A blocking client for a cluster. It discovers brokers, routes requests to them and retries. Its submodules
//! add the admin operations, such as describing topics, groups and ACLs.
#![allow(clippy::disallowed_methods, reason = "runs without a reactor, so it may block and read the clock")]

use std::hash::{BuildHasher, RandomState};
use std::os::fd::OwnedFd;
use std::thread;
use std::time::{Duration, Instant};
use std::{fmt, io};

use protocol::backoff::Backoff;
use protocol::messages::Message;

use crate::Client;
use crate::blocking::roster::Silence;
use crate::blocking::{BlockingConnection, new_roster};
use crate::connection::Pending;
use crate::error::ClientError;
use crate::settings::ClientSettings;

pub use configs::{Alteration, Operation, Resource, ResourceKind, Setting};
pub use topics::{IfMissing, Isolation, Offsets, Partition, Topic, TopicOperations};

pub use crate::blocking::address_of;
pub use crate::list_offsets::{EARLIEST, EARLIEST_LOCAL, LATEST};

pub mod acls;
pub mod activity;
pub mod cluster;
mod configs;
pub mod core_events;
pub mod degradations;
pub mod features;
pub mod groups;
pub mod hanging;
pub mod health;
mod log_dirs;
pub mod log_offsets;
mod membership;
pub mod move_progress;
pub mod offset_kind;
pub mod partitions;
pub mod position;
pub mod quotas;
pub mod reassignments;
mod registry;
pub mod scrub;
pub(crate) mod share_groups;
pub mod slow_requests;
mod software;
mod streams_groups;
pub mod survey;
pub mod tiering;
mod tokens;
mod topics;
pub mod transactions;
mod users;

/// The destination of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Any,
    Node(i32),
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any => f.write_str("any node"),
            Self::Node(id) => write!(f, "node {id}"),
        }
    }
}

const BACKOFF: Backoff = Backoff::from_millis(50, 1_000);
/// The TCP connect timeout for an advertised address, which may be one whose packets are dropped.
const ADVERTISED_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A broker holds a fetch that finds no records, which must not count as a timeout.
const RESPONSE_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// How many other brokers are tried to distinguish an outage from wrong advertised addresses.
const OTHER_BROKERS_TRIED: usize = 2;
const KAFKA_PORT: u16 = 9092;

impl Client {
    /// Connects to the first bootstrap broker that responds.
    pub fn connect(
        bootstrap: &[String],
        timeout: Duration,
        settings: ClientSettings,
    ) -> Result<Self, ClientError> {
        let bootstrap: Vec<String> = bootstrap.iter().map(|address| with_port(address)).collect();
        let (brokers, connections, reached) = Default::default();
        let roster = new_roster(&bootstrap, settings.clone());
        let mut client = Self { bootstrap, timeout, settings, brokers, roster, connections, reached };
        client.ensure_connected(Target::Any)?;
        Ok(client)
    }

    /// Opens another client with the same settings. It fails early if the address drops packets.
    pub fn connect_to(&self, address: &str) -> Result<Self, ClientError> {
        let timeout = self.timeout.min(ADVERTISED_CONNECT_TIMEOUT);
        Self::connect(&[address.to_owned()], timeout, self.settings.clone())
    }

    /// Returns a client with another timeout, which knows `nodes` and connects when it is first used.
    pub fn fork(&self, nodes: &[cluster::Node], timeout: Duration) -> Self {
        let (bootstrap, settings) = (self.bootstrap.clone(), self.settings.clone());
        let brokers = nodes.iter().map(|node| (node.id, node.address.clone())).collect();
        let (connections, reached) = Default::default();
        // No bootstrap broker can stand in for one of `nodes`.
        let roster = new_roster(if nodes.is_empty() { &bootstrap } else { &[] }, settings.clone());
        Self { bootstrap, timeout, settings, brokers, roster, connections, reached }
    }

    /// Takes over the broker addresses that another client of the same cluster has found.
    pub fn learn_brokers(&mut self, other: &Self) {
        self.brokers.clone_from(&other.brokers);
        self.roster.set_listed(self.brokers.values().cloned().collect());
    }

    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Sends a request, in version `version_max` at most, and waits for the response.
    pub fn request<Q: Message, A: Message>(
        &mut self,
        target: Target,
        request: &Q,
        version_max: i16,
    ) -> Result<A, ClientError> {
        let address = self.ensure_connected(target)?;
        self.with_connection(&address, |connection| {
            let pending = connection.send(request, version_max)?;
            connection.receive(&pending)
        })
    }

    /// Like [`Self::request`] in the highest version, but `is_cancelled` ends the wait and the connection.
    pub(crate) fn request_unless<Q: Message, A: Message>(
        &mut self,
        target: Target,
        request: &Q,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<A, ClientError> {
        let address = self.ensure_connected(target)?;
        self.with_connection(&address, |connection| {
            let pending = connection.send(request, i16::MAX)?;
            connection.await_response(is_cancelled)?;
            connection.receive(&pending)
        })
    }

    /// Another descriptor of the socket to `node`, for a caller that waits for a response in an event loop.
    pub fn socket(&self, node: i32) -> Option<OwnedFd> {
        self.connections.get(self.brokers.get(&node)?)?.socket().try_clone_to_owned().ok()
    }

    /// Sends a request without waiting. Read the responses with [`Self::receive`], in the order of the
    /// requests.
    pub fn send<Q: Message>(
        &mut self,
        node: i32,
        request: &Q,
        version_max: i16,
    ) -> Result<Pending, ClientError> {
        let address = self.ensure_connected(Target::Node(node))?;
        self.with_connection(&address, |connection| connection.send(request, version_max))
    }

    pub fn receive<A: Message>(&mut self, node: i32, pending: &Pending) -> Result<A, ClientError> {
        // Do not reconnect, because the response to a request on the old connection would never arrive on a
        // new one.
        let address =
            self.brokers.get(&node).filter(|address| self.connections.contains_key(*address)).cloned();
        let gone = || ClientError::Disconnected {
            address: Target::Node(node).to_string(),
            source: io::ErrorKind::ConnectionAborted.into(),
        };
        self.with_connection(&address.ok_or_else(gone)?, |connection| connection.receive(pending))
    }

    /// Like [`Self::receive`] for the only request in flight, but waits without a timeout until
    /// `is_cancelled`, which closes the connection.
    pub fn receive_unless<A: Message>(
        &mut self,
        node: i32,
        pending: &Pending,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<A, ClientError> {
        let address = self.brokers.get(&node).cloned().unwrap_or_default();
        let mut silence = Silence::start();
        while let Some(connection) = self.connections.get(&address).filter(|it| !it.becomes_readable()) {
            if is_cancelled() || connection.is_given_up(&mut silence) {
                self.connections.remove(&address);
            }
        }
        self.receive(node, pending)
    }

    /// A broker that is cut off from the cluster names no leader for partitions that have several in-sync
    /// replicas. If `topics` show that, another broker is asked next.
    pub(crate) fn avoid_isolated_broker<'a>(&self, topics: impl IntoIterator<Item = &'a Topic>) {
        let mut partitions = topics.into_iter().flat_map(|topic| &topic.partitions);
        if partitions.any(|it| it.leader.is_none() && it.isr.len() > 1) {
            self.roster.prefer_next();
        }
    }

    /// Closes all connections. The next request opens a new one.
    pub fn disconnect(&mut self) {
        self.connections.clear();
    }

    /// Repeats `attempt` until it succeeds, fails with a non-retriable error, or the timeout expires.
    pub fn retry<T>(
        &mut self,
        mut attempt: impl FnMut(&mut Self) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let mut retries = Retries::new(self.timeout);
        loop {
            match attempt(self) {
                Err(error) if error.is_retriable() && retries.wait() => {}
                result => return result,
            }
        }
    }

    /// Opens a connection to `target` unless one is open, and returns its address.
    fn ensure_connected(&mut self, target: Target) -> Result<String, ClientError> {
        let candidates: Vec<String> = match target {
            Target::Node(node) => self.brokers.get(&node).cloned().into_iter().collect(),
            Target::Any => {
                // A broker's own client bootstraps from that broker. Another may be frozen, but not that one.
                let preferred = self.roster.preferred();
                let open = preferred.iter().chain(self.connections.keys().next());
                open.filter(|_| self.settings.local_broker.is_none())
                    .chain(&self.bootstrap)
                    .chain(self.brokers.values())
                    .cloned()
                    .collect()
            }
        };
        let mut errors = Vec::new();
        for address in candidates {
            match self.open(&address) {
                Ok(()) => return Ok(address),
                Err(error) => errors.push(error),
            }
        }
        if self.reached.is_empty() {
            // A bootstrap broker that is down must not hide why the others reject the client.
            errors.sort_by_key(|error| matches!(error, ClientError::Unreachable { .. }));
        }
        Err(match (errors.into_iter().next(), target) {
            (Some(error), Target::Node(node)) => self.explain_unreachable_node(node, error),
            (Some(error), Target::Any) => error,
            (None, _) => ClientError::Unreachable {
                address: format!("{target}"),
                source: io::Error::other("the broker is not in the cluster metadata"),
            },
        })
    }

    fn open(&mut self, address: &str) -> Result<(), ClientError> {
        if !self.connections.contains_key(address) {
            let connection =
                self.new_connection(address).inspect_err(|_| self.roster.record_unreachable(address))?;
            self.connections.insert(address.to_owned(), connection);
            self.reached.insert(address.to_owned());
        }
        Ok(())
    }

    fn new_connection(&self, address: &str) -> Result<BlockingConnection, ClientError> {
        let is_bootstrap = self.bootstrap.iter().any(|it| it == address);
        let connect_timeout =
            if is_bootstrap { self.timeout } else { self.timeout.min(ADVERTISED_CONNECT_TIMEOUT) };
        let timeout = self.timeout.max(RESPONSE_TIMEOUT_MIN);
        BlockingConnection::open(address, connect_timeout, timeout, &self.settings, Some(&self.roster))
    }

    /// Attributes a failure to the advertised address, unless that address has worked before. A broker that
    /// has just died is still in the metadata, so retries end only if the other brokers fail too while the
    /// bootstrap address still responds.
    fn explain_unreachable_node(&mut self, node: i32, error: ClientError) -> ClientError {
        let has_worked = |address: &String| self.reached.contains(address);
        let bootstrap = self.bootstrap.iter().find(|it| has_worked(it)).cloned();
        let is_suspect = error.code().is_none() && !self.brokers.get(&node).is_some_and(has_worked);
        let Some(bootstrap) = bootstrap.filter(|_| is_suspect) else { return error };
        let has_any_worked = self.brokers.values().any(has_worked);
        let others = self.brokers.iter().filter(|(id, _)| **id != node).map(|(_, address)| address.clone());
        let others: Vec<String> = others.take(OTHER_BROKERS_TRIED).collect();
        let is_misconfigured = !has_any_worked
            && others.iter().all(|address| self.open(address).is_err())
            && self.new_connection(&bootstrap).is_ok();
        ClientError::Advertised { node, bootstrap, source: Box::new(error), is_misconfigured }
    }

    fn with_connection<T>(
        &mut self,
        address: &str,
        action: impl FnOnce(&mut BlockingConnection) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let connection = self
            .connections
            .get_mut(address)
            .expect("the caller has just checked that the connection is open");
        let result = action(connection);
        if result.as_ref().is_err_and(ClientError::breaks_connection) {
            self.connections.remove(address);
        }
        result
    }
}

/// The waits between a thread's attempts at an operation that has a timeout.
pub struct Retries {
    deadline: Instant,
    count: u32,
}

impl Retries {
    pub fn new(timeout: Duration) -> Self {
        Self { deadline: Instant::now() + timeout, count: 0 }
    }

    /// Sleeps before the next attempt. Returns false at once if there is no time left for one.
    pub fn wait(&mut self) -> bool {
        let time_left = self.deadline.saturating_duration_since(Instant::now());
        let random = RandomState::new().hash_one(self.count);
        let delay = BACKOFF.delay_within(time_left, self.count, random);
        self.count += 1;
        delay.inspect(|delay| thread::sleep(*delay)).is_some()
    }
}

/// Returns `HOST:PORT`, adding Kafka's default port if the address has none.
fn with_port(address: &str) -> String {
    let address = address.trim();
    let after_host = address.rfind(']').map_or(address, |end| &address[end..]);
    let is_bare_v6 = !address.starts_with('[') && address.matches(':').count() > 1;
    if is_bare_v6 {
        format!("[{address}]:{KAFKA_PORT}")
    } else if after_host.contains(':') {
        address.to_owned()
    } else {
        format!("{address}:{KAFKA_PORT}")
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;

    use super::*;

    /// The lookup of this name fails without a DNS query.
    const UNRESOLVABLE: &str = "kafka\0:9092";

    /// Starts a server that responds only to ApiVersions, and returns its address.
    fn broker() -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        thread::spawn(move || {
            let mut open = Vec::new();
            for mut socket in listener.incoming().flatten() {
                let mut head = [0; 12];
                socket.read_exact(&mut head).unwrap();
                let no_apis = [0, 0, 1, 0, 0, 0, 0, 0];
                socket.write_all(&[&[0, 0, 0, 12][..], &head[8..], &no_apis].concat()).unwrap();
                open.push(socket);
            }
        });
        address
    }

    /// A client whose metadata lists `advertised` as brokers 1, 2 and so on.
    fn client_of(advertised: &[&str]) -> Client {
        let timeout = Duration::from_secs(30);
        let mut client = Client::connect(&[broker()], timeout, ClientSettings::default()).unwrap();
        client.brokers = (1..).zip(advertised.iter().map(|it| (*it).to_owned())).collect();
        client
    }

    /// Retries connecting to broker 1, which moves to a working address after the first attempt.
    fn connect_to_moving_broker(mut client: Client) -> Result<String, ClientError> {
        let next = broker();
        client.retry(|client| {
            let result = client.ensure_connected(Target::Node(1));
            client.brokers.insert(1, next.clone());
            result
        })
    }

    #[test]
    fn unresolvable_advertised_names_are_not_retried() {
        for advertised in [&[UNRESOLVABLE][..], &[UNRESOLVABLE; 3]] {
            let error = connect_to_moving_broker(client_of(advertised)).unwrap_err();
            assert!(matches!(error, ClientError::Advertised { node: 1, is_misconfigured: true, .. }));
            assert!(error.to_string().contains(UNRESOLVABLE), "{error}");
        }
    }

    #[test]
    fn one_unreachable_broker_is_retried_until_the_timeout() {
        let advertised = [UNRESOLVABLE, UNRESOLVABLE, &broker()];
        connect_to_moving_broker(client_of(&advertised)).unwrap();

        let mut short_timeout = client_of(&advertised);
        short_timeout.ensure_connected(Target::Node(3)).unwrap();
        short_timeout.timeout = Duration::from_millis(25);
        let error = connect_to_moving_broker(short_timeout).unwrap_err();
        assert!(matches!(error, ClientError::Advertised { node: 1, is_misconfigured: false, .. }));
    }

    #[test]
    fn addresses_default_to_port_9092() {
        for (given, expected) in [
            ("localhost", "localhost:9092"),
            ("localhost:9192", "localhost:9192"),
            (" 10.0.0.1:1 ", "10.0.0.1:1"),
            ("[::1]:9192", "[::1]:9192"),
            ("[::1]", "[::1]:9092"),
            ("::1", "[::1]:9092"),
        ] {
            assert_eq!(with_port(given), expected);
        }
        assert_eq!(address_of("::1", 9092), "[::1]:9092");
        assert_eq!(address_of("broker", 9092), "broker:9092");
    }
}

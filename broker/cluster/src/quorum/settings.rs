//! What a [`Quorum`](super::Quorum) starts from: its configuration and what the driver found on disk.

use std::fmt;

use protocol::ids::Uuid;

use super::LogIndex;
use crate::metadata::Endpoint;

/// The configuration of one controller.
#[derive(Clone, Debug)]
pub struct Settings {
    pub cluster_id: String,
    /// This node's id and the id of the directory that holds its metadata log.
    pub local: ReplicaKey,
    /// The first of `controller.listener.names`. Other controllers are reached at this listener.
    pub listener: String,
    /// This node's advertised controller listeners. If empty, the voters record keeps those that it has.
    pub endpoints: Vec<Endpoint>,
    /// `controller.quorum.voters`, which applies as long as the log names no voters.
    pub static_voters: Vec<(i32, Address)>,
    /// `controller.quorum.bootstrap.servers`.
    pub bootstrap: Vec<Address>,
    /// `controller.quorum.auto.join.enable`.
    pub auto_join: bool,
    pub timeouts: Timeouts,
    /// The most bytes of records or of a snapshot to fetch in one request.
    pub fetch_bytes_max: i32,
    /// Seeds the random part of election timeouts. It must differ between nodes.
    pub seed: u64,
}

/// The `controller.quorum.*` timeouts. The defaults are Kafka's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeouts {
    pub fetch_ms: u64,
    pub election_ms: u64,
    pub election_backoff_max_ms: u64,
    pub request_ms: u64,
    pub retry_backoff_ms: u64,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            fetch_ms: 2000,
            election_ms: 1000,
            election_backoff_max_ms: 1000,
            request_ms: 2000,
            retry_backoff_ms: 20,
        }
    }
}

/// What the driver found on disk. All of it must be durable.
#[derive(Clone, Debug, Default)]
pub struct Recovered {
    /// The content of `quorum-state`, or the default if there is none.
    pub election: Election,
    pub log: LogIndex,
    /// Makes this node the only voter, whichever voters the log names, and rewrites a voters record that
    /// disagrees. This is for a node that is known to be alone: it splits a quorum whose other voters run.
    pub takes_over: bool,
}

/// The content of `quorum-state`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Election {
    pub epoch: i32,
    pub leader_id: Option<i32>,
    /// The candidate that got this node's vote in `epoch`.
    pub voted: Option<ReplicaKey>,
}

/// Identifies one copy of the log. A node whose disk was replaced is another replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplicaKey {
    pub id: i32,
    /// Zero if unknown, as for the voters of a static quorum.
    pub directory_id: Uuid,
}

impl ReplicaKey {
    /// Whether this key names `replica`. A key without a directory id names every replica with its node id.
    pub fn names(self, replica: Self) -> bool {
        self.id == replica.id
            && (self.directory_id == Uuid::ZERO || self.directory_id == replica.directory_id)
    }
}

impl fmt::Display for ReplicaKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} with directory {}", self.id, self.directory_id)
    }
}

/// Where a controller listens.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    pub host: String,
    pub port: u16,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

/// The interval at which voters take turns to stand once their leader is known to be gone. It is long enough
/// for a pre-vote to arrive, so that the next voter waits for its outcome.
pub(super) const STAGGER_MS: u64 = 40;

//! A Kafka client for the command line, for connections between nodes and for tests.
//!
//! From the bottom:
//! - [`connection`] is the protocol of one connection without I/O: framing, correlation ids, API version
//!   negotiation and SASL.
//! - [`blocking`] drives it on a blocking socket, and [`peer`] on a core's reactor.
//! - [`admin`] routes a [`Client`]'s requests over blocking connections to the brokers, and retries them.
//! - [`group`] is a member of a consumer group, [`producer`] a producer and [`consumer`] a consumer.
//! - [`lag`] is how far a group is behind, and [`omissions`] what any result lacks.
//! - [`share`] is a consumer in a share group.
//! - [`fetch`] reads the records of partitions, and [`list_offsets`] looks up offsets.
//! - [`deserializer`] makes keys, values and headers readable, and an [`expression`] tests their fields.
//! - [`search`] finds the records that have a key, contain a text or satisfy an expression.
//! - [`schemas`] calls the schema registry, and encodes and decodes records by their schemas.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use blocking::BlockingConnection;
use blocking::roster::Roster;
use settings::ClientSettings;

pub mod admin;
mod blocking;
pub mod connection;
pub mod consumer;
pub mod deserializer;
pub mod error;
pub mod expression;
pub mod fetch;
pub mod group;
pub mod lag;
pub mod list_offsets;
pub mod omissions;
pub mod peer;
pub mod producer;
pub mod schemas;
pub mod search;
pub mod settings;
pub mod share;
pub mod time;
pub mod withheld;

/// A client with at most one connection to each broker.
pub struct Client {
    bootstrap: Vec<String>,
    timeout: Duration,
    settings: ClientSettings,
    /// Broker addresses by node ID, from the latest Metadata response.
    brokers: BTreeMap<i32, String>,
    roster: Roster,
    /// Keyed by address, so that the bootstrap connection is reused once its broker's node ID is known.
    connections: BTreeMap<String, BlockingConnection>,
    /// The addresses to which a connection has been opened at some time.
    reached: BTreeSet<String>,
}

//! A Kafka client for load generation. It batches, pipelines and reads without blocking, and sends only what
//! its caller requests, so that a benchmark measures the broker.
//!
//! `admin` sends blocking requests for topics, leaders, offsets and producer IDs. `link` is a non-blocking
//! connection, and `connector` looks up leaders and opens connections for threads that must not block.
//! `batch`, `produce` and `fetch` implement the two APIs that carry records. `group` is a consumer group
//! member without I/O; a `pipeline` carries its requests and responses. `security` has the TLS and SASL
//! settings with which `connection` opens every `stream`.

pub(crate) mod admin;
pub(crate) mod batch;
pub(crate) mod build_profile;
pub(crate) mod connection;
pub(crate) mod connector;
pub(crate) mod error;
pub(crate) mod fetch;
pub(crate) mod group;
pub(crate) mod link;
pub(crate) mod pipeline;
pub(crate) mod poller;
pub(crate) mod produce;
pub(crate) mod security;
pub(crate) mod stream;

pub(crate) const CLIENT_ID: &str = "millstream-bench";

//! Runs the `millstream` binary for tests, with small clients for it.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "tests use real processes, files, sockets and time"
)]

pub mod commands;
pub mod group_member;
pub mod healthy_client;
pub mod http;
pub mod ports;
pub mod server;
pub mod share_consumer;
pub mod test_records;
pub mod topics;
pub mod transactional_producer;

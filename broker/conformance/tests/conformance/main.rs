//! Tests against other projects' clients and parsers. Those take long to compile, so `cargo test` includes
//! this package only with `--workspace`.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "tests use real processes, files, sockets and time"
)]

mod authentication;
mod bandwidth_quotas;
mod clients;
mod consume;
mod core_moves;
mod core_nodes;
mod json_schema;
mod librdkafka;
mod messages;
mod partitioners;
mod protobuf;
mod telemetry;

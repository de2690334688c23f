//! The schema registry's state machine, with the HTTP API and the records of Confluent Schema Registry.
//!
//! A [`Registry`] is the state after a prefix of the topic `_schemas`. [`Registry::apply`] advances it by one
//! record, and [`Registry::decide`] turns a [`Request`] into records and a response. Nothing here does I/O.
//!
//! The topic is compacted, so the records that `decide` writes maintain two invariants:
//!
//! - Replaying only the last record of each key gives the same state. What is removed therefore gets a
//!   tombstone for every spelling of its key.
//! - The highest id that a context has given out is in a record that compaction keeps.

mod api;
mod association;
mod change;
mod config;
mod content;
mod json;
mod limits;
mod metadata;
mod parser;
mod permission;
mod query;
mod record;
mod request;
mod response;
mod rules;
mod state;
mod subject;
mod transaction;
mod versions;

pub use api::Decision;
pub use change::Change;
pub use limits::{BODY_BYTES_MAX, CACHE_BYTES_MAX};
pub use parser::Identity;
pub use permission::{Check, Environment, Operation, Permission};
pub use record::Record;
pub use request::Request;
pub use response::Response;
pub use state::{Registered, Registry};
pub use versions::Counts;

//! Kafka's messages, one module each, with all their versions: requests and responses, headers, metadata and
//! coordinator records, the consumer protocol and control records. `build.rs` generates them from `schemas`.
//!
//! They have a crate of their own so that the default build need not optimize them. Use them as
//! `protocol::messages`.

// A struct is filled field by field from its defaults, and long messages make long functions.
#![allow(clippy::field_reassign_with_default, clippy::too_many_lines)]

mod message;

pub use message::Message;

include!(concat!(env!("OUT_DIR"), "/messages.rs"));

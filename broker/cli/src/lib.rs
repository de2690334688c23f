//! The commands of `millstream` that need neither a broker's configuration nor its files, and what all
//! commands share: output, failures and progress bars.
//!
//! Each command is a module with its `Arguments` and a function `run`. The `broker` crate assembles them into
//! the binary.

pub mod acl;
pub mod brokers;
pub mod cluster;
mod completeness;
pub mod config;
pub mod consent;
pub mod consume;
pub mod cores;
mod envelope;
mod escapes;
pub mod failure;
pub mod group;
pub mod interrupt;
pub mod live_state;
pub mod log;
pub mod output;
pub mod partition;
pub mod printable;
pub mod produce;
pub mod profile;
mod profile_store;
pub mod progress;
mod properties;
pub mod quota;
pub mod schema;
mod selection;
mod subjects;
mod text_file;
pub mod time;
pub mod token;
pub mod top;
pub mod topic;
pub mod transaction;
pub mod user;

/// The maximum decompressed size of a record batch.
pub const DECOMPRESSED_BYTES_MAX: usize = i32::MAX as usize;

//! Messages and batches that Apache Kafka encoded, and mutations of them.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "only tests read these trusted files")]

pub mod codec;
pub mod mutations;
pub mod rows;
mod tables;
pub mod vectors;

//! Deterministic simulation of complete brokers: one thread, one seed, virtual time.
//!
//! The production code runs unchanged, from the connection to the disk; only the runtime under it is
//! simulated. `timeline` has the clock and the randomness, `process` provides the reactor's `Host`, `network`
//! its sockets, and the disk is `storage::disk::memory`. `world` owns them and schedules the cores. The same
//! seed gives the same run, step by step.

#[cfg(test)]
mod activity;
mod bucket;
mod client;
mod clients;
mod committed;
mod connection;
mod consumer;
mod core_moves;
mod events;
mod history;
mod ideal_client;
mod kafka_3;
mod leader_client;
mod ledger;
mod links;
mod member;
mod metadata;
mod network;
mod node;
mod operator;
pub mod performance;
pub mod pressure;
mod process;
mod producer;
pub mod quorum;
pub mod recovery;
#[cfg(test)]
mod seeds;
mod share;
pub mod single_broker;
mod slow_disk;
mod stored_log;
pub mod three_brokers;
mod tier;
mod timeline;
mod topic_changes;
mod topology;
mod trace;
mod transactional;
mod users;
mod wide_writer;
mod world;

//! Whole brokers in one thread, from one seed, in virtual time.
//!
//! What runs is what always runs, from the connection to the disk: the simulator is only another machine under it. [`World`]
//! has the time and says who goes next, [`Process`] is the reactor's `Host`, `network` its sockets, and the disk is
//! `storage::disk::memory`. The same seed is the same run, step by step.

mod client;
mod clients;
mod committed;
mod connection;
mod consumer;
mod controller;
mod events;
mod history;
mod leader_client;
mod ledger;
mod member;
mod network;
mod node;
mod process;
mod producer;
pub mod single_broker;
mod slow_disk;
mod stored_log;
pub mod three_brokers;
mod told;
mod transactional;
mod users;
mod world;

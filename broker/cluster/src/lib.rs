//! What the cluster decides, as pure state machines: no I/O, no clock, no randomness of its own.
//!
//! - [`access`]: who asks, and what they may do.
//! - [`machine`]: the contract. Deciding reads the state and yields records; applying records changes it.
//! - [`controller`]: the metadata machine: topics, partitions, brokers, producer ids.
//! - [`data_dirs`]: which data directory is whose at a start, and where each partition lies.
//! - [`groups`]: consumer groups and their offsets.
//! - [`metadata`]: the image that every broker has, and the records that it is made of.
//! - [`quota`]: how much clients may have, and how long they wait where they took more.
//! - [`replication`]: how far the replicas of a partition are, and who is in sync.
//! - [`transactions`]: transactional ids, and how their transactions end.
//! - [`setting`]: how settings are read and checked. [`topic_settings`], [`group_settings`]: those of topics and groups;
//!   [`live_settings`]: those of brokers that change while they run. [`client_metrics`]: what clients are asked to push.

pub mod access;
pub mod client_metrics;
pub mod controller;
pub mod data_dirs;
pub mod group_settings;
pub mod groups;
pub mod live_settings;
pub mod machine;
pub mod metadata;
pub mod quota;
pub mod replication;
pub mod setting;
pub mod topic_settings;
pub mod transactions;

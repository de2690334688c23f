//! The cluster's logic as pure state machines, with no I/O, clock or randomness of their own.
//!
//! - [`access`]: principals, ACLs and authorization.
//! - [`balance`]: plans for an even load across brokers, and the automatic balancer.
//! - [`machine`]: the state machine contract. Deciding reads the state and yields records; applying records
//!   changes it.
//! - [`controller`]: the metadata state machine: topics, partitions, brokers, producer ids.
//! - [`data_dirs`]: startup validation of the data directories and the location of each partition.
//! - [`groups`]: consumer groups and their offsets.
//! - [`metadata`]: the metadata image that every broker has, and its records.
//! - [`quorum`]: KRaft, which replicates the metadata log among the controllers.
//! - [`quota`]: client quotas and throttle times.
//! - [`replication`]: follower progress, the high watermark and the ISR.
//! - [`restart`]: whether a node can be stopped without a loss of availability.
//! - [`sessions`]: broker heartbeats, sessions and failure detection.
//! - [`share_state`]: the share coordinator, which stores the progress of share groups.
//! - [`share_partition`]: the locks and delivery counts of a share group in one partition.
//! - [`transactions`]: the transaction coordinator.
//! - [`group_settings`] and [`client_metrics`]: the effective configs of groups, and metrics subscriptions.
//!
//! The crate `settings` declares all settings.

pub mod access;
pub mod balance;
pub mod client_metrics;
pub mod cluster_id;
pub mod controller;
pub mod data_dirs;
pub mod group_settings;
pub mod groups;
pub mod health;
pub mod machine;
pub mod metadata;
pub mod quorum;
pub mod quota;
pub mod replication;
pub mod restart;
pub mod sessions;
pub mod share_partition;
pub mod share_state;
pub mod transactions;
pub mod write_caching;

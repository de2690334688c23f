//! Balancing of replicas and leaders across brokers.

pub mod plan;

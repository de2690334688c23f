//! `millstream log dirs` and `move`: the log commands that talk to running brokers.

pub mod dirs;
pub mod move_partitions;

//! Tiered storage without a broker: object stores, the layout of a bucket, the metadata of remote segments,
//! and the rules for copying and deleting them. Only the implementations in `store/` have threads or a clock.

pub mod backup;
pub mod comparison;
pub mod copy;
pub mod inventory;
pub mod layout;
pub mod leader_log;
pub mod metadata;
pub mod owner;
pub mod read;
pub mod restore;
pub mod retention;
pub mod segment;
pub mod store;
pub mod verify;

#[cfg(test)]
mod fixture_tests;

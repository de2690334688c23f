//! Tests of the registry through its API and its records.
#![allow(clippy::unwrap_used)]

mod api;
mod contracts;
mod identity;
mod limits;
mod node;
mod permissions;
mod random;
mod recorded;
mod takeover;

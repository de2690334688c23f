//! Inspects, measures and tunes the machine that a broker runs on.
#![allow(clippy::disallowed_methods, reason = "commands run without a reactor")]

pub mod cores;
pub mod doctor;
pub mod measure;
mod running_broker;
pub mod setup;
pub mod system;
pub mod tune;

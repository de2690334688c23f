//! Inspects, measures and tunes the machine that a broker runs on.
#![allow(clippy::disallowed_methods, reason = "commands run without a reactor")]

pub mod doctor;
pub mod measure;
pub mod system;
pub mod tune;

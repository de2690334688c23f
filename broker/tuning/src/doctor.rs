//! Checks whether a machine suits a broker.
//!
//! [`Facts::collect`] reads and measures, and decides nothing. [`diagnose`] turns facts into findings, and
//! does no I/O.

mod bundle;
mod checks;
mod data_dir;
mod facts;
mod finding;
mod listing;
mod redaction;
#[cfg(test)]
mod tests;

pub use bundle::Bundle;
pub use checks::diagnose;
pub use facts::Facts;
pub use finding::{Finding, Remedy, Severity, quote};
pub use listing::Listing;
pub use redaction::Redaction;

//! What `millstream produce` and `millstream consume` do for each record, and the small modules that this
//! needs. Their arguments are in the `cli` crate.
//!
//! This crate is optimized, and `cli` is not. Generic functions are compiled where they are used, so a loop
//! over records must be entered through a function that is not generic.

pub mod bounds;
pub mod consume;
mod envelope;
pub mod escapes;
pub mod failure;
pub mod interrupt;
pub mod messages;
pub mod printable;
pub mod produce;
pub mod progress;
pub mod properties;

/// The maximum decompressed size of a record batch.
pub const DECOMPRESSED_BYTES_MAX: usize = i32::MAX as usize;

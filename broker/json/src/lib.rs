//! Reads JSON of unknown shape. Like JSON, [`text`] and [`properties`] are read by crates that must not depend
//! on each other.
//!
//! `serde_json` reserves a key. If an object starts with it, a `serde_json::Value` parses the key's string in
//! the object's place, and a `RawValue` refuses the object. [`value`] and [`Literal`] read it like any other.

mod literal;
pub mod properties;
pub mod testing;
pub mod text;

use serde_json::{Result, Value};

pub use literal::Literal;

/// Parses any document as it is written.
pub fn value(text: &[u8]) -> Result<Value> {
    serde_json::from_slice(text).map(|Literal(value)| value)
}

#[cfg(test)]
mod tests;

//! Parses JSON with a bound on its depth. Like JSON, [`text`] and [`properties`] are read by crates that must
//! not depend on each other.
//!
//! `serde_json` stops at 128 levels. But when it reads a `serde_json::Value`, it takes the string under a
//! reserved key for another document, and parses that in the object's place, with 128 more levels. Repeated,
//! this overflows any stack. Two measures prevent it:
//!
//! - [`value`] and [`Literal`] read the reserved key like any other. Use them for JSON of unknown shape.
//! - The functions for any type cannot know whether it contains a `serde_json::Value`. They refuse a document
//!   that would make it restart the parser twice, so that no type is read more than 256 levels deep.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "this crate guards the parser")]

mod literal;
pub mod properties;
mod reserved_key;
pub mod testing;
pub mod text;

use serde::de::{Deserialize, DeserializeOwned};
use serde_json::de::StrRead;
use serde_json::{Deserializer, Result, Value};

pub use literal::Literal;

/// Parses any document as it is written.
pub fn value(text: &[u8]) -> Result<Value> {
    serde_json::from_slice(text).map(|Literal(value)| value)
}

pub fn from_slice<'a, T: Deserialize<'a>>(text: &'a [u8]) -> Result<T> {
    reserved_key::check_text(text)?;
    serde_json::from_slice(text)
}

pub fn from_str<'a, T: Deserialize<'a>>(text: &'a str) -> Result<T> {
    from_str_with(text, |parser| T::deserialize(parser))
}

/// For a type that needs more than the text to be read.
pub fn from_str_with<'a, T>(
    text: &'a str,
    read: impl FnOnce(&mut Deserializer<StrRead<'a>>) -> Result<T>,
) -> Result<T> {
    reserved_key::check_text(text.as_bytes())?;
    let mut parser = Deserializer::from_str(text);
    let parsed = read(&mut parser)?;
    parser.end()?;
    Ok(parsed)
}

pub fn from_value<T: DeserializeOwned>(value: Value) -> Result<T> {
    reserved_key::check_value(&value)?;
    serde_json::from_value(value)
}

#[cfg(test)]
mod tests;

//! Finds the strings that `serde_json::Value` would parse as documents, and refuses one within another.

use std::sync::LazyLock;

use memchr::memmem::Finder;
use memchr::{memchr, memchr_iter};
use serde::de::{Deserialize, Error as _};
use serde_json::{Deserializer, Error, Result, Value};

pub const RESERVED_KEY: &str = "$serde_json::private::RawValue";

pub(crate) fn check_text(text: &[u8]) -> Result<()> {
    // A key within a string has escaped quotes, so this one search clears most documents.
    if memchr(b'\\', text).is_none() {
        return Ok(());
    }
    embedded_documents(text).try_for_each(|document| check_embedded(&document))
}

pub(crate) fn check_value(value: &Value) -> Result<()> {
    match value {
        Value::Array(items) => items.iter().try_for_each(check_value),
        Value::Object(members) => {
            members.get(RESERVED_KEY).and_then(Value::as_str).map_or(Ok(()), check_embedded)?;
            members.values().try_for_each(check_value)
        }
        _ => Ok(()),
    }
}

fn check_embedded(document: &str) -> Result<()> {
    match embedded_documents(document.as_bytes()).next() {
        Some(_) => Err(Error::custom(format!("the key `{RESERVED_KEY}` is nested in its own string"))),
        None => Ok(()),
    }
}

/// The strings that follow the reserved key. The text need not be valid, because the parser recurses before
/// it reaches an error.
fn embedded_documents(text: &[u8]) -> impl Iterator<Item = String> {
    static ESCAPED_DOLLAR: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(br"\u0024"));
    memchr_iter(b'$', text).chain(ESCAPED_DOLLAR.find_iter(text)).filter_map(|start| {
        let after_key =
            RESERVED_KEY.bytes().try_fold(&text[start..], strip_character)?.strip_prefix(b"\"")?;
        let value = after_key.trim_ascii_start().strip_prefix(b":")?;
        String::deserialize(&mut Deserializer::from_slice(value)).ok()
    })
}

/// Removes an ASCII character, which may be escaped, from the start of the text.
fn strip_character(text: &[u8], character: u8) -> Option<&[u8]> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    match text {
        [b'\\', b'u', b'0', b'0', high, low, rest @ ..] => {
            (digit(high)? * 16 + digit(low)? == u32::from(character)).then_some(rest)
        }
        _ => text.strip_prefix(&[character]),
    }
}

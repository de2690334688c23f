//! JSON as lenient as clients and other registries expect it.

use std::collections::BTreeMap;

use json::Literal;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

pub(crate) fn print(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("every map has string keys")
}

/// Treats `null` like a missing field.
pub(crate) fn nullable<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    input: D,
) -> Result<T, D::Error> {
    Option::deserialize(input).map(Option::unwrap_or_default)
}

/// Reads a map of strings, converting numbers and booleans.
pub(crate) fn strings<'de, D: Deserializer<'de>>(input: D) -> Result<BTreeMap<String, String>, D::Error> {
    let values: BTreeMap<String, Literal> = nullable(input)?;
    let converted = values.into_iter().filter_map(|(key, Literal(value))| match value {
        Value::Null => None,
        Value::String(text) => Some(Ok((key, text))),
        Value::Bool(_) | Value::Number(_) => Some(Ok((key, value.to_string()))),
        Value::Array(_) | Value::Object(_) => Some(Err(D::Error::custom(format!("'{key}' is not a string")))),
    });
    converted.collect()
}

/// Parses the upper-case name of an enum's variant, given in any case.
pub(crate) fn variant<T: serde::de::DeserializeOwned>(name: &str) -> Option<T> {
    serde_json::from_value(name.to_ascii_uppercase().into()).ok()
}

//! Media types, and the JSON of bodies.

use std::fmt;
use std::str::FromStr;

use axum::http::{HeaderMap, header};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use super::error::RestError;
use crate::{accept_header, guards};

pub(crate) const JSON: &str = "application/json";
pub(super) const V2: &str = "application/vnd.kafka.v2+json";
/// The types of v2's bodies without records.
pub(super) const V2_TYPES: [&str; 3] = [V2, "application/vnd.kafka+json", JSON];

/// How a key or a value is embedded in JSON. v2 writes the names in lower case, and v3 in upper case.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum EmbeddedFormat {
    Binary,
    Json,
    String,
    Schema(schema::Format),
}

/// Each format with its name and its media type in v2.
const FORMATS: [(EmbeddedFormat, &str, &str); 6] = [
    (EmbeddedFormat::Binary, "BINARY", "application/vnd.kafka.binary.v2+json"),
    (EmbeddedFormat::Json, "JSON", "application/vnd.kafka.json.v2+json"),
    (EmbeddedFormat::String, "STRING", "application/vnd.kafka.string.v2+json"),
    (EmbeddedFormat::Schema(schema::Format::Avro), "AVRO", "application/vnd.kafka.avro.v2+json"),
    (EmbeddedFormat::Schema(schema::Format::Protobuf), "PROTOBUF", "application/vnd.kafka.protobuf.v2+json"),
    (EmbeddedFormat::Schema(schema::Format::Json), "JSONSCHEMA", "application/vnd.kafka.jsonschema.v2+json"),
];

impl EmbeddedFormat {
    /// Ignores case.
    pub(super) fn of_name(name: &str) -> Option<Self> {
        FORMATS.iter().find(|row| row.1.eq_ignore_ascii_case(name)).map(|row| row.0)
    }

    pub(super) fn of_media_type(media_type: &str) -> Option<Self> {
        FORMATS.iter().find(|row| row.2 == media_type).map(|row| row.0)
    }

    pub(super) fn name(self) -> &'static str {
        FORMATS.iter().find(|row| row.0 == self).expect("every format has a row").1
    }

    pub(super) fn media_type(self) -> &'static str {
        FORMATS.iter().find(|row| row.0 == self).expect("every format has a row").2
    }
}

/// The type of the request's body, in lower case and without parameters.
pub(super) fn content_type(headers: &HeaderMap) -> Option<String> {
    Some(guards::text(headers, "content-type")?.split(';').next()?.trim().to_ascii_lowercase())
}

/// Refuses a body that is declared to have none of the `accepted` types, or to be compressed.
pub(crate) fn check_content_type(headers: &HeaderMap, accepted: &[&str]) -> Result<(), RestError> {
    if guards::text(headers, "content-encoding").is_some_and(|it| !it.eq_ignore_ascii_case("identity")) {
        return Err(RestError::new(415, "Unsupported Media Type: send the body without `Content-Encoding`"));
    }
    match content_type(headers) {
        Some(given) if !accepted.contains(&given.as_str()) => {
            Err(RestError::new(415, format!("Unsupported Media Type: send `Content-Type: {}`", accepted[0])))
        }
        _ => Ok(()),
    }
}

/// The offered type that the client prefers, and among equals the first. `None` if it accepts none.
pub(super) fn negotiate(headers: &HeaderMap, offered: &[&'static str]) -> Option<&'static str> {
    let ranges: Vec<_> = headers.get_all(header::ACCEPT).iter().filter_map(|it| it.to_str().ok()).collect();
    match ranges.join(",").trim() {
        "" => offered.first().copied(),
        accept => accept_header::choose(accept, offered),
    }
}

/// Parses a body. Invalid JSON gets status 400, and JSON of the wrong shape 422. An empty body is `{}`.
pub(crate) fn parse<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, RestError> {
    // Records are borrowed from the body, so it is not decoded into a copy.
    let body = body.strip_prefix(json::text::BYTE_ORDER_MARK.as_bytes()).unwrap_or(body);
    let body = if body.trim_ascii().is_empty() { b"{}" } else { body };
    serde_json::from_slice(body).map_err(|error| match error.is_data() {
        true => RestError::new(422, error.to_string()),
        false => RestError::bad_request(error),
    })
}

/// Reads an optional number, boolean or text, whether or not it is quoted.
pub(crate) fn lenient<'de, D: Deserializer<'de>, T: FromStr>(deserializer: D) -> Result<Option<T>, D::Error> {
    let Some(text) = deserializer.deserialize_any(ScalarText)? else { return Ok(None) };
    // Python writes `True`.
    let parsed = text.parse().or_else(|_| text.to_lowercase().parse());
    parsed.map(Some).map_err(|_| Error::custom(format!("invalid value `{text}`")))
}

/// Like [`lenient`], for a required field.
pub(crate) fn required<'de, D: Deserializer<'de>, T: FromStr>(deserializer: D) -> Result<T, D::Error> {
    lenient(deserializer)?.ok_or_else(|| Error::custom("unexpected null"))
}

/// Refuses a list or an object at its first byte, since its tree would take many times the body's memory.
struct ScalarText;

impl Visitor<'_> for ScalarText {
    type Value = Option<String>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a single value")
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Self::Value, E> {
        Ok(Some(value.to_string()))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Self::Value, E> {
        Ok(Some(value.to_string()))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Self::Value, E> {
        Ok(Some(value.to_string()))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Self::Value, E> {
        Ok(Some(value.to_string()))
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Self::Value, E> {
        Ok(Some(value.to_owned()))
    }
}

/// Encodes a path segment or a query's value for a link.
pub(crate) fn percent_encode(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}

pub(crate) fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("responses have only text as keys")
}

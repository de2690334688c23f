//! Makes the bytes of keys, values and headers readable. Bytes that do not fit are an error, never a guess.

use std::fmt::Display;
use std::str::FromStr;

use cluster::share_state::SHARE_STATE_TOPIC;
use cluster::transactions::TRANSACTIONS_TOPIC;
use protocol::records::record::Record;
use schema::Navigator;
use schema::framing::{Frame, Guid, Part, SchemaId};
use schema::json_text::Document;
use schema::limits::PAYLOAD_DEPTH_MAX;
use schemars::JsonSchema;
use serde::de::IntoDeserializer;
use serde::{Deserialize, Serialize};

mod internal;

/// How a key or a value is read. `auto` decodes the internal topics and what names a schema. The numbers are
/// those of Kafka's serializers of the same names, and a UUID is text or 16 bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Deserializer {
    #[default]
    Auto,
    Text,
    Json,
    Short,
    Integer,
    Long,
    Float,
    Double,
    Uuid,
    Hex,
    Registry,
    ConsumerOffsets,
    TransactionState,
    ShareGroupState,
}

/// What a deserializer made of a key or a value.
#[derive(Debug, PartialEq, Eq)]
pub struct Decoding {
    pub schema_id: Option<SchemaId>,
    /// The error is why the bytes do not fit.
    pub content: Result<Content, String>,
    pub navigator: Navigator,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Content {
    Text(String),
    Json(String),
}

/// A key or a value that names a schema.
pub struct Framed<'a> {
    pub part: Part,
    pub id: SchemaId,
    pub bytes: &'a [u8],
    /// The header that holds the ID, if the bytes do not.
    pub header: Option<&'a [u8]>,
}

/// A key or a value as its schema decodes it.
pub struct TypedJson {
    pub json: String,
    pub navigator: Navigator,
}

/// Converts to JSON by the named schema. Returns `None` if there is no registry.
pub type Registry<'a> = &'a mut dyn FnMut(&Framed<'_>) -> Option<Result<TypedJson, String>>;

/// Returns the [`Deserializer::decode`] of a record's part.
pub type Decode<'a> = &'a mut dyn FnMut(&Record<'_>, Part) -> Option<Decoding>;

impl Deserializer {
    /// Returns `None` for null, and for bytes that `Auto` leaves as they are.
    pub fn decode(
        self,
        topic: &str,
        record: &Record<'_>,
        part: Part,
        registry: Registry<'_>,
    ) -> Option<Decoding> {
        let bytes = bytes_of(record, part)?;
        let content = match (self, topic) {
            (Self::ConsumerOffsets, _) | (Self::Auto, "__consumer_offsets") => {
                internal::offsets(record, part)
            }
            (Self::TransactionState, _) | (Self::Auto, TRANSACTIONS_TOPIC) => {
                internal::transaction(record, part)
            }
            (Self::ShareGroupState, _) | (Self::Auto, SHARE_STATE_TOPIC) => {
                internal::share_state(record, part)
            }
            (Self::Auto, _) => return Framed::of(record, part)?.decode(registry),
            (Self::Registry, _) => match Framed::of(record, part).map(|it| it.decode(registry)) {
                Some(Some(decoding)) => return Some(decoding),
                Some(None) => Err("the schema registry is off".to_owned()),
                None => Err("there is no schema ID in its prefix or in a header".to_owned()),
            },
            (Self::Text, _) => utf8(bytes).map(|text| Content::Text(text.to_owned())),
            (Self::Json, _) => utf8(bytes).and_then(|text| {
                Ok(Content::Json(Document::parse(text, PAYLOAD_DEPTH_MAX)?.root().text().to_owned()))
            }),
            (Self::Short, _) => sized(bytes).map(i16::from_be_bytes).map(number),
            (Self::Integer, _) => sized(bytes).map(i32::from_be_bytes).map(number),
            (Self::Long, _) => sized(bytes).map(i64::from_be_bytes).map(number),
            (Self::Float, _) => sized(bytes).map(f32::from_be_bytes).map(|it| real(format!("{it:?}"))),
            (Self::Double, _) => sized(bytes).map(f64::from_be_bytes).map(|it| real(format!("{it:?}"))),
            (Self::Uuid, _) => uuid(bytes).map(|it| Content::Text(it.to_string())),
            (Self::Hex, _) => Ok(Content::Text(hex(bytes))),
        };
        Some(Decoding::without_schema(content))
    }
}

impl FromStr for Deserializer {
    type Err = serde::de::value::Error;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        Self::deserialize(name.into_deserializer())
    }
}

impl Decoding {
    pub fn without_schema(content: Result<Content, String>) -> Self {
        Self { schema_id: None, content, navigator: Navigator::default() }
    }
}

impl Content {
    pub fn as_str(&self) -> &str {
        let (Self::Text(text) | Self::Json(text)) = self;
        text
    }
}

impl From<Content> for String {
    fn from((Content::Text(text) | Content::Json(text)): Content) -> Self {
        text
    }
}

impl<'a> Framed<'a> {
    fn of(record: &Record<'a>, part: Part) -> Option<Self> {
        let (bytes, header) = (bytes_of(record, part)?, last_header(record, part.header_name()).flatten());
        // A small 64-bit integer would pass for ID 0.
        let id =
            Frame::parse(bytes, header).map(|it| it.id).filter(|id| !matches!(id, SchemaId::Number(..=0)))?;
        Some(Self { part, id, bytes, header })
    }

    /// Whether the ID may be only the first bytes of a 64-bit number or of a UUID.
    pub fn may_be_accidental(&self) -> bool {
        self.header.is_none() && matches!(self.bytes.len(), 8 | 16)
    }

    fn decode(&self, registry: Registry<'_>) -> Option<Decoding> {
        let (content, navigator) = match registry(self)? {
            Ok(TypedJson { json, navigator }) => (Ok(Content::Json(json)), navigator),
            Err(why) => (Err(why), Navigator::default()),
        };
        Some(Decoding { schema_id: Some(self.id), content, navigator })
    }
}

pub fn bytes_of<'a>(record: &Record<'a>, part: Part) -> Option<&'a [u8]> {
    if part == Part::Key { record.key } else { record.value }
}

/// Decodes the binary headers whose names fix their format: those of Spring, and schema IDs.
pub fn decode_header(name: &[u8], value: &[u8]) -> Option<String> {
    match str::from_utf8(name).ok()? {
        // Other frameworks write some of these names as text.
        _ if value.iter().all(u8::is_ascii_digit) => None,
        "kafka_dlt-original-partition"
        | "kafka_original-partition"
        | "kafka_deliveryAttempt"
        | "kafka_replyPartition"
        | "x-original-partition" => Some(i32::from_be_bytes(value.try_into().ok()?).to_string()),
        "kafka_dlt-original-offset"
        | "kafka_dlt-original-timestamp"
        | "kafka_original-offset"
        | "kafka_original-timestamp"
        | "x-original-offset"
        | "x-original-timestamp" => Some(i64::from_be_bytes(value.try_into().ok()?).to_string()),
        // Java's BigInteger, which has as few bytes as it needs.
        "retry_topic-attempts" | "retry_topic-backoff-timestamp" | "retry_topic-original-timestamp" => {
            let sign = i64::from(value.first()?.cast_signed() >> 7);
            (value.len() <= 8)
                .then(|| value.iter().fold(sign, |sum, it| sum << 8 | i64::from(*it)).to_string())
        }
        name if [Part::Key, Part::Value].iter().any(|it| it.header_name() == name) => {
            Some(Frame::parse(value, None)?.id.to_string())
        }
        _ => None,
    }
}

/// The outer `None` is a missing header, and the inner one a null value.
pub(crate) fn last_header<'a>(record: &Record<'a>, name: &str) -> Option<Option<&'a [u8]>> {
    record.headers().filter(|it| it.key == name.as_bytes()).last().map(|it| it.value)
}

fn utf8(bytes: &[u8]) -> Result<&str, String> {
    str::from_utf8(bytes).map_err(|error| format!("byte {} is not valid UTF-8", error.valid_up_to()))
}

fn sized<const N: usize>(bytes: &[u8]) -> Result<[u8; N], String> {
    bytes.try_into().map_err(|_| format!("expected {N} bytes, found {}", bytes.len()))
}

fn number(value: impl Display) -> Content {
    Content::Json(value.to_string())
}

/// JSON has no number for infinity and NaN.
fn real(text: String) -> Content {
    if text.ends_with(|it: char| it.is_ascii_digit()) { Content::Json(text) } else { Content::Text(text) }
}

fn uuid(bytes: &[u8]) -> Result<Guid, String> {
    let binary = bytes.try_into().ok().map(Guid);
    binary
        .or_else(|| Guid::parse(str::from_utf8(bytes).ok().filter(|it| it.len() == 36)?))
        .ok_or_else(|| "expected a UUID of 16 bytes or 36 characters".to_owned())
}

fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.map(|it| char::from(b"0123456789abcdef"[usize::from(it)])).collect()
}

#[cfg(test)]
pub(crate) mod tests;

//! Converts the keys, values and headers in a request to bytes.

use std::borrow::Cow;
use std::rc::Rc;

use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use base64::{Engine, alphabet};
use client::schemas::Encoder;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::json_text::{self, Text};
use crate::rest::error::RestError;
use crate::rest::media::EmbeddedFormat;

/// Java's decoders need no padding.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

pub(super) const KEY: &str = "key";
pub(super) const VALUE: &str = "value";

/// The bytes of a key or a value, which may be null.
pub(super) type Payload<'a> = Option<Cow<'a, [u8]>>;

#[derive(Clone)]
pub(super) enum Encoding {
    Binary,
    Json,
    String,
    Schema(Rc<NamedEncoder>),
}

pub(super) struct NamedEncoder {
    pub(super) subject: String,
    pub(super) encoder: Encoder,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Header<'a> {
    #[serde(borrow, alias = "key")]
    name: Text<'a>,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
}

pub(super) struct EncodedRecord<'a> {
    pub(super) partition: Option<i32>,
    pub(super) timestamp_ms: i64,
    pub(super) key: Payload<'a>,
    pub(super) value: Payload<'a>,
    pub(super) headers: Vec<(Text<'a>, Payload<'a>)>,
}

impl Encoding {
    /// `None` for a format that needs a schema.
    pub(super) fn of(format: EmbeddedFormat) -> Option<Self> {
        match format {
            EmbeddedFormat::Binary => Some(Self::Binary),
            EmbeddedFormat::Json => Some(Self::Json),
            EmbeddedFormat::String => Some(Self::String),
            EmbeddedFormat::Schema(_) => None,
        }
    }

    pub(super) fn format(&self) -> EmbeddedFormat {
        match self {
            Self::Binary => EmbeddedFormat::Binary,
            Self::Json => EmbeddedFormat::Json,
            Self::String => EmbeddedFormat::String,
            Self::Schema(it) => EmbeddedFormat::Schema(it.encoder.registered().schema.format),
        }
    }

    pub(super) fn schema(&self) -> Option<&NamedEncoder> {
        if let Self::Schema(schema) = self { Some(schema) } else { None }
    }

    /// `part` is for the error message. Null stays null in every format.
    pub(super) fn encode<'a>(
        &self,
        part: &str,
        json: Option<&'a RawValue>,
    ) -> Result<Payload<'a>, RestError> {
        let Some(json) = json else { return Ok(None) };
        let string = || json_text::string(json).ok_or_else(|| "is not a valid string".to_owned());
        let encoded = match self {
            Self::Json => Ok(json_text::compact(json)),
            Self::String => string(),
            Self::Binary => string().and_then(|text| {
                BASE64.decode(text).map(Cow::Owned).map_err(|error| format!("is not valid base64: {error}"))
            }),
            Self::Schema(it) => {
                let encoded = it.encoder.encode(json.get()).map(Cow::Owned);
                encoded.map_err(|error| format!("does not match its schema: {error}"))
            }
        };
        encoded.map(Some).map_err(|why| RestError::bad_request(format!("the {part} {why}")))
    }
}

impl EncodedRecord<'_> {
    pub(super) fn payload_bytes(&self) -> usize {
        self.key.iter().chain(&self.value).map(|bytes| bytes.len()).sum()
    }
}

pub(super) fn encode_headers<'a>(
    headers: Option<Vec<Header<'a>>>,
) -> Result<Vec<(Text<'a>, Payload<'a>)>, RestError> {
    let encode = |it: Header<'a>| Ok((it.name, Encoding::Binary.encode("value of a header", it.value)?));
    headers.into_iter().flatten().map(encode).collect()
}

pub(super) fn format_named(name: &str) -> Result<EmbeddedFormat, RestError> {
    let unknown = || format!("`{name}` is none of BINARY, JSON, STRING, AVRO, PROTOBUF and JSONSCHEMA");
    EmbeddedFormat::of_name(name).ok_or_else(|| RestError::bad_request(unknown()))
}

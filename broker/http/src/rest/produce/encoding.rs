//! Converts the keys, values and headers in a request to bytes.

use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;

use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use base64::{Engine, alphabet};
use client::schemas::Encoder;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::json_text::{self, Text};
use crate::rest::converter::Converter;
use crate::rest::error::RestError;
use crate::rest::media::{self, EmbeddedFormat};

/// Java's decoders need no padding.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

/// A parsed header takes ten times its shortest text.
const HEADERS_BYTES_MAX: usize = 4 << 20;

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
    pub(super) label: Arc<SchemaLabel>,
    pub(super) encoder: Encoder,
}

/// What a report states about a schema.
pub(super) struct SchemaLabel {
    pub(super) subject: String,
    pub(super) id: i32,
    /// An id need not be registered under the subject.
    pub(super) version: Option<i32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Header<'a> {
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

    pub(super) fn of_schema(subject: String, encoder: Encoder) -> Self {
        let registered = encoder.registered();
        let version = (registered.subject == subject).then_some(registered.version);
        Self::Schema(Rc::new(NamedEncoder {
            label: Arc::new(SchemaLabel { subject, id: registered.id, version }),
            encoder,
        }))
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
        converter: &mut Converter,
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
                let encoded = converter
                    .run(json.get().len(), &|until| it.encoder.encode_until(json.get(), until))?
                    .map(Cow::Owned);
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

    pub(super) fn header_bytes(&self) -> usize {
        self.headers
            .iter()
            .map(|it| 2 * size_of_val(it) + it.0.0.len() + it.1.as_deref().map_or(0, <[u8]>::len))
            .sum()
    }
}

/// Headers are parsed for one record at a time, which bounds their memory.
pub(super) fn encode_headers<'a>(
    json: Option<&'a RawValue>,
    converter: &mut Converter,
) -> Result<Vec<(Text<'a>, Payload<'a>)>, RestError> {
    let Some(json) = json.map(RawValue::get) else { return Ok(Vec::new()) };
    if json.len() > HEADERS_BYTES_MAX {
        return Err(RestError::new(413, format!("the headers exceed {} MiB", HEADERS_BYTES_MAX >> 20)));
    }
    let encode =
        |it: Header<'a>| Ok((it.name, Encoding::Binary.encode("value of a header", it.value, converter)?));
    media::parse::<Vec<Header<'a>>>(json.as_bytes())?.into_iter().map(encode).collect()
}

pub(super) fn format_named(name: &str) -> Result<EmbeddedFormat, RestError> {
    let unknown = || format!("`{name}` is none of BINARY, JSON, STRING, AVRO, PROTOBUF and JSONSCHEMA");
    EmbeddedFormat::of_name(name).ok_or_else(|| RestError::bad_request(unknown()))
}

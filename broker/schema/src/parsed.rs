//! A parsed schema of any format.

use crate::avro::AvroSchema;
use crate::cancellation::Cancellation;
use crate::compatibility::{Direction, Incompatibility, Policy};
use crate::error::{PayloadError, SchemaError};
use crate::json_schema::JsonSchema;
use crate::limits::SCHEMA_BYTES_MAX;
use crate::navigator::Navigator;
use crate::notation::{Ambiguity, Notation};
use crate::protobuf::ProtobufSchema;
use crate::source::{Format, Origin, Source};

/// A schema with its references resolved. A parameter `message` holds the indexes that select a Protobuf
/// message; empty means the first one. The other formats ignore it.
///
/// The result of a function that takes a [`Cancellation`] means nothing if its work was cancelled.
#[derive(Debug)]
pub struct Schema(Kind);

#[derive(Debug)]
enum Kind {
    Avro(Box<AvroSchema>),
    Protobuf(Box<ProtobufSchema>),
    Json(Box<JsonSchema>),
}

impl Schema {
    pub fn parse(source: &Source<'_>) -> Result<Self, SchemaError> {
        Self::parse_until(source, &Cancellation::never())
    }

    /// Only a JSON Schema is interrupted, whose patterns can take much longer than their size suggests.
    pub fn parse_until(source: &Source<'_>, cancellation: &Cancellation<'_>) -> Result<Self, SchemaError> {
        if source.origin == Origin::New && source.text.len() > SCHEMA_BYTES_MAX {
            return Err(SchemaError(format!("the schema exceeds {SCHEMA_BYTES_MAX} bytes")));
        }
        Ok(Self(match source.format {
            Format::Avro => Kind::Avro(Box::new(AvroSchema::parse(source)?)),
            Format::Protobuf => Kind::Protobuf(Box::new(ProtobufSchema::parse(source)?)),
            Format::Json => Kind::Json(Box::new(JsonSchema::parse(source, cancellation)?)),
        }))
    }

    pub fn format(&self) -> Format {
        match self.0 {
            Kind::Avro(_) => Format::Avro,
            Kind::Protobuf(_) => Format::Protobuf,
            Kind::Json(_) => Format::Json,
        }
    }

    /// An upper bound on the memory that it holds, now or after any use.
    pub fn memory_bytes(&self) -> usize {
        let bytes = match &self.0 {
            Kind::Avro(it) => it.memory_bytes(),
            Kind::Protobuf(it) => it.memory_bytes(),
            Kind::Json(it) => it.memory_bytes(),
        };
        1024 + bytes
    }

    /// The text that a registry stores.
    pub fn canonical_text(&self) -> String {
        match &self.0 {
            Kind::Avro(it) => it.canonical_text(),
            Kind::Protobuf(it) => it.canonical_text(),
            Kind::Json(it) => it.canonical_text(),
        }
    }

    pub fn normalized_text(&self) -> String {
        match &self.0 {
            Kind::Avro(it) => it.normalized_text(),
            Kind::Protobuf(it) => it.normalized_text(),
            Kind::Json(it) => it.normalized_text(),
        }
    }

    /// The text for the API's `format` parameter, such as `resolved` or `serialized`, if that applies.
    pub fn formatted_text(&self, format: &str) -> Option<String> {
        match &self.0 {
            Kind::Avro(it) => it.formatted_text(format),
            Kind::Protobuf(it) => it.formatted_text(format),
            Kind::Json(_) => None,
        }
    }

    /// The name that subject name strategies use: a full name, or a JSON Schema's title.
    pub fn record_name(&self, message: &[u32]) -> Option<String> {
        self.record_names(message).into_iter().next()
    }

    /// Like [`Self::record_name`], but serializers count Protobuf's nested messages in two ways.
    pub fn record_names(&self, message: &[u32]) -> Vec<String> {
        match &self.0 {
            Kind::Avro(it) => it.record_name().into_iter().collect(),
            Kind::Protobuf(it) => it.record_names(message),
            Kind::Json(it) => it.record_name().into_iter().collect(),
        }
    }

    /// The top-level fields of the record, of the object, or of the first Protobuf message.
    pub fn field_names(&self) -> Vec<&str> {
        match &self.0 {
            Kind::Avro(it) => it.field_names(),
            Kind::Protobuf(it) => it.field_names(),
            Kind::Json(it) => it.field_names(),
        }
    }

    /// For the JSON that `payload` decodes to.
    pub fn navigator(&self, message: &[u32], payload: &[u8]) -> Navigator {
        match &self.0 {
            Kind::Avro(it) => Navigator::avro(it.branch_names()),
            Kind::Protobuf(it) => Navigator::protobuf(it.payload_descriptor(message, payload)),
            Kind::Json(_) => Navigator::default(),
        }
    }

    /// The indexes of the Protobuf message with this name.
    pub fn message_indexes(&self, name: &str) -> Option<Vec<u32>> {
        match &self.0 {
            Kind::Protobuf(it) => it.message_indexes(name),
            Kind::Avro(_) | Kind::Json(_) => None,
        }
    }

    /// Why this schema may not follow `old`. Empty if it may.
    pub fn incompatibilities(
        &self,
        old: &Self,
        direction: Direction,
        policy: Policy,
    ) -> Vec<Incompatibility> {
        self.incompatibilities_until(old, direction, policy, &Cancellation::never())
    }

    pub fn incompatibilities_until(
        &self,
        old: &Self,
        direction: Direction,
        policy: Policy,
        cancellation: &Cancellation<'_>,
    ) -> Vec<Incompatibility> {
        let (reader, writer) = if direction == Direction::Backward { (self, old) } else { (old, self) };
        match (&reader.0, &writer.0) {
            (Kind::Avro(reader), Kind::Avro(writer)) => reader.check_reads(writer, direction),
            (Kind::Protobuf(reader), Kind::Protobuf(writer)) => reader.check_reads(writer, direction),
            (Kind::Json(reader), Kind::Json(writer)) => {
                reader.check_reads(writer, direction, policy, cancellation)
            }
            _ => vec![Incompatibility {
                kind: "SCHEMA_TYPE_CHANGED",
                description: format!(
                    "The schema type changed from {} to {}",
                    old.format().name(),
                    self.format().name()
                ),
            }],
        }
    }

    /// Checks a payload without its framing.
    pub fn validate(&self, message: &[u32], payload: &[u8]) -> Result<(), PayloadError> {
        self.validate_until(message, payload, &Cancellation::never())
    }

    pub fn validate_until(
        &self,
        message: &[u32],
        payload: &[u8],
        cancellation: &Cancellation<'_>,
    ) -> Result<(), PayloadError> {
        match &self.0 {
            Kind::Avro(it) => it.validate(payload, cancellation),
            Kind::Protobuf(it) => it.validate(message, payload, cancellation),
            Kind::Json(it) => it.validate(payload, cancellation),
        }
    }

    /// Appends the payload for a value in the format's JSON encoding.
    pub fn encode(&self, message: &[u32], json: &str, out: &mut Vec<u8>) -> Result<(), PayloadError> {
        self.encode_as(Some(Notation::Standard), message, json, out, &Cancellation::never()).map(drop)
    }

    /// Without a notation, it uses the standard one if the input fits that, and else the readable one. The
    /// caller must refuse a payload that has an [`Ambiguity`], and say how its user names a notation.
    pub fn encode_as(
        &self,
        notation: Option<Notation>,
        message: &[u32],
        json: &str,
        out: &mut Vec<u8>,
        cancellation: &Cancellation<'_>,
    ) -> Result<Option<Ambiguity>, PayloadError> {
        match &self.0 {
            Kind::Avro(it) => it.encode(json, notation, out, cancellation),
            Kind::Protobuf(it) => it.encode(message, json, notation, out, cancellation).map(|()| None),
            Kind::Json(it) => it.encode(json, out, cancellation).map(|()| None),
        }
    }

    /// Converts a payload to one line in the format's JSON encoding.
    pub fn decode(&self, message: &[u32], payload: &[u8]) -> Result<String, PayloadError> {
        self.decode_until(message, payload, &Cancellation::never())
    }

    pub fn decode_until(
        &self,
        message: &[u32],
        payload: &[u8],
        cancellation: &Cancellation<'_>,
    ) -> Result<String, PayloadError> {
        self.decode_as(Notation::Standard, message, payload, cancellation)
    }

    pub fn decode_as(
        &self,
        notation: Notation,
        message: &[u32],
        payload: &[u8],
        cancellation: &Cancellation<'_>,
    ) -> Result<String, PayloadError> {
        match &self.0 {
            Kind::Avro(it) => it.decode(payload, notation, cancellation),
            Kind::Protobuf(it) => it.decode(message, payload, notation, cancellation),
            Kind::Json(it) => it.decode(payload, cancellation),
        }
    }
}

//! Converts between JSON text and keys or values that name their schema.
#![allow(clippy::disallowed_methods, reason = "runs without a reactor, so it may read the clock")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use json::Literal;
use schema::framing::{self, Frame, SchemaId};
use schema::{Ambiguity, Cancellation, Format, Notation, Origin, PayloadError, Schema, SchemaError};

use super::calls::{RegisteredSchema, SchemaText, Version};
use super::error::RegistryError;
use super::references::{self, Gate};
use crate::Client;
use crate::deserializer::{Framed, TypedJson};

/// Caches the schemas that one user may read, so users must not share it.
#[derive(Debug, Default)]
pub struct Codec {
    /// By id and subject, which selects the id's context.
    entries: BTreeMap<(SchemaId, String), Entry>,
    bytes: usize,
}

#[derive(Debug)]
struct Entry {
    /// Failures are kept too, or each record with an unknown id would cost a request.
    outcome: Result<Encoder, Failure>,
    bytes: usize,
    expiry: Instant,
}

#[derive(Clone, Debug)]
enum Failure {
    Rejected { status: u16, code: i32, message: String },
    Schema(SchemaError),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum SchemaChoice {
    /// It need not be registered under the subject.
    Id(i32),
    Version(Version),
    /// It is registered under the subject, unless it already is.
    Text(SchemaText),
}

/// A key or value in its format's JSON encoding, on one line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decoded {
    pub id: SchemaId,
    pub format: Format,
    pub json: String,
}

impl Codec {
    /// Only a choice by id can be served without a request, so keep the encoder for a run of records.
    pub fn encoder(
        &mut self,
        client: &mut Client,
        subject: &str,
        choice: &SchemaChoice,
    ) -> Result<Encoder, RegistryError> {
        self.gated_encoder(client, subject, choice, &mut || Ok(()))
    }

    pub fn gated_encoder(
        &mut self,
        client: &mut Client,
        subject: &str,
        choice: &SchemaChoice,
        gate: Gate<'_>,
    ) -> Result<Encoder, RegistryError> {
        let registered = match choice {
            SchemaChoice::Id(id) => return self.by_id(client, subject, SchemaId::Number(*id), gate),
            SchemaChoice::Version(version) => client.schema_by_version(subject, *version, false)?,
            SchemaChoice::Text(text) => client.register_schema(subject, text, false)?,
        };
        let key = (SchemaId::Number(registered.id), registered.subject.clone());
        match self.entries.get(&key) {
            Some(Entry { outcome: Ok(encoder), .. }) if *encoder.registered == registered => {
                Ok(encoder.clone())
            }
            _ => self.insert(key, load(client, registered, gate)),
        }
    }

    /// The name that the subject name strategies use for a schema that is not registered yet.
    pub fn record_name(
        client: &mut Client,
        schema: &SchemaText,
        gate: Gate<'_>,
    ) -> Result<Option<String>, RegistryError> {
        Ok(references::parse(client, "", schema, Origin::New, gate)?.record_name(&[]))
    }

    /// `subject`, usually `TOPIC-key` or `TOPIC-value`, only selects the context of the id. `header` is as
    /// for [`Frame::parse`].
    pub fn decode(
        &mut self,
        client: &mut Client,
        subject: &str,
        bytes: &[u8],
        header: Option<&[u8]>,
    ) -> Result<Decoded, RegistryError> {
        Ok(self.decoder(client, subject, bytes, header, &mut || Ok(()))?.decode(&Cancellation::never())?)
    }

    /// Like [`Self::decode`], for a part of a record of `topic`.
    pub fn decode_framed(
        &mut self,
        client: &mut Client,
        topic: &str,
        framed: &Framed<'_>,
        notation: Notation,
    ) -> Result<TypedJson, RegistryError> {
        let subject = format!("{topic}-{}", framed.part.name());
        let Decoder { schema, message, payload, .. } =
            self.decoder(client, &subject, framed.bytes, framed.header, &mut || Ok(()))?;
        let json =
            schema.decode_as(lossless(notation, &schema), &message, payload, &Cancellation::never())?;
        Ok(TypedJson { json, navigator: schema.navigator(&message, payload) })
    }

    /// The first half of [`Self::decode`].
    pub fn decoder<'a>(
        &mut self,
        client: &mut Client,
        subject: &str,
        bytes: &'a [u8],
        header: Option<&'a [u8]>,
        gate: Gate<'_>,
    ) -> Result<Decoder<'a>, RegistryError> {
        let frame = Frame::parse(bytes, header).ok_or(RegistryError::Unframed)?;
        let (schema, mut message) = (self.by_id(client, subject, frame.id, gate)?.schema, Vec::new());
        let payload = frame.payload(schema.format(), &mut message);
        let payload = payload.ok_or_else(|| PayloadError::new("the message indexes are malformed"))?;
        Ok(Decoder { id: frame.id, schema, message, payload })
    }

    /// An upper bound.
    pub fn memory_bytes(&self) -> usize {
        self.bytes
    }

    fn by_id(
        &mut self,
        client: &mut Client,
        subject: &str,
        id: SchemaId,
        gate: Gate<'_>,
    ) -> Result<Encoder, RegistryError> {
        let key = (id, subject.to_owned());
        match self.entries.get(&key) {
            Some(entry) if Instant::now() < entry.expiry => entry.result(),
            _ => self.insert(key, fetch(client, subject, id).and_then(|found| load(client, found, gate))),
        }
    }

    fn insert(
        &mut self,
        key: (SchemaId, String),
        loaded: Result<(Encoder, usize), RegistryError>,
    ) -> Result<Encoder, RegistryError> {
        let (outcome, bytes) = match loaded {
            Ok((encoder, bytes)) => (Ok(encoder), bytes),
            Err(RegistryError::Rejected { status, code, message }) => {
                (Err(Failure::Rejected { status, code, message }), 0)
            }
            Err(RegistryError::Schema(error)) => (Err(Failure::Schema(error)), 0),
            Err(error) => return Err(error),
        };
        let expiry = Instant::now() + if outcome.is_ok() { SCHEMA_LIFETIME } else { FAILURE_LIFETIME };
        let entry = Entry { outcome, bytes: bytes + key.1.len(), expiry };
        self.bytes += entry.bytes;
        self.remove(&key);
        while (self.entries.len() >= ENTRIES_MAX || self.bytes > BYTES_MAX)
            && let Some((oldest, _)) = self.entries.iter().min_by_key(|(_, entry)| entry.expiry)
        {
            self.remove(&oldest.clone());
        }
        self.entries.entry(key).or_insert(entry).result()
    }

    fn remove(&mut self, key: &(SchemaId, String)) {
        self.bytes -= self.entries.remove(key).map_or(0, |entry| entry.bytes);
    }
}

impl Entry {
    fn result(&self) -> Result<Encoder, RegistryError> {
        self.outcome.clone().map_err(|failure| match failure {
            Failure::Rejected { status, code, message } => RegistryError::Rejected { status, code, message },
            Failure::Schema(error) => RegistryError::Schema(error),
        })
    }
}

/// A key or value with its schema.
pub struct Decoder<'a> {
    id: SchemaId,
    schema: Arc<Schema>,
    message: Vec<u32>,
    payload: &'a [u8],
}

impl Decoder<'_> {
    pub fn decode(&self, cancellation: &Cancellation<'_>) -> Result<Decoded, PayloadError> {
        let json = self.schema.decode_until(&self.message, self.payload, cancellation)?;
        Ok(Decoded { id: self.id, format: self.schema.format(), json })
    }
}

/// Encodes with one schema. It is cheap to clone, and needs no client.
#[derive(Clone, Debug)]
pub struct Encoder {
    registered: Arc<RegisteredSchema>,
    schema: Arc<Schema>,
    message: Vec<u32>,
}

impl Encoder {
    /// For a choice by id, the subject and the version are one of the id's uses.
    pub fn registered(&self) -> &RegisteredSchema {
        &self.registered
    }

    /// An upper bound.
    pub fn memory_bytes(&self) -> usize {
        let references =
            self.registered.schema.references.iter().map(|it| 64 + it.name.len() + it.subject.len());
        self.schema.memory_bytes() + self.registered.schema.text.len() + references.sum::<usize>()
    }

    pub fn record_name(&self) -> Option<String> {
        self.schema.record_name(&self.message)
    }

    /// Selects a Protobuf message other than the first. `None` if the schema has no such message.
    pub fn with_message(self, name: &str) -> Option<Self> {
        Some(Self { message: self.schema.message_indexes(name)?, ..self })
    }

    /// Returns the id prefix and the payload for a value in the format's JSON encoding.
    pub fn encode_until(&self, json: &str, cancellation: &Cancellation<'_>) -> Result<Vec<u8>, PayloadError> {
        let mut bytes = self.prefix(json.len());
        self.schema.encode_as(Some(Notation::Standard), &self.message, json, &mut bytes, cancellation)?;
        Ok(bytes)
    }

    /// Like [`Schema::encode_as`], with the id prefix. It accepts what [`Codec::decode_framed`] returns.
    pub fn encode_as(
        &self,
        notation: Option<Notation>,
        json: &str,
        cancellation: &Cancellation<'_>,
    ) -> Result<(Vec<u8>, Option<Ambiguity>), PayloadError> {
        let notation = notation.map(|it| lossless(it, &self.schema));
        let mut bytes = self.prefix(json.len());
        let ambiguity = self.schema.encode_as(notation, &self.message, json, &mut bytes, cancellation)?;
        Ok((bytes, ambiguity))
    }

    fn prefix(&self, capacity: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(capacity);
        framing::write_prefix(self.registered.id, self.schema.format(), &self.message, &mut bytes);
        bytes
    }
}

/// Protobuf's readable notation differs only where the standard one fails or loses a value.
fn lossless(notation: Notation, schema: &Schema) -> Notation {
    if schema.format() == Format::Protobuf { Notation::Readable } else { notation }
}

fn fetch(client: &mut Client, subject: &str, id: SchemaId) -> Result<RegisteredSchema, RegistryError> {
    let mut found = client.schema_by_id(id, Some(subject))?;
    if matches!(id, SchemaId::Guid(_)) && !found.schema.references.is_empty() {
        // References are relative to a context, which a GUID does not name.
        let Literal(uses) = client.registry_get(&format!("/schemas/guids/{id}/ids"))?;
        found.subject = format!(":{}:", uses[0]["context"].as_str().unwrap_or("."));
    }
    Ok(found)
}

fn load(
    client: &mut Client,
    registered: RegisteredSchema,
    gate: Gate<'_>,
) -> Result<(Encoder, usize), RegistryError> {
    let schema = references::parse(client, &registered.subject, &registered.schema, Origin::Stored, gate)?;
    let encoder = Encoder { registered: Arc::new(registered), schema: Arc::new(schema), message: Vec::new() };
    let bytes = encoder.memory_bytes();
    Ok((encoder, bytes))
}

const ENTRIES_MAX: usize = 1000;
/// The memory of the parsed schemas. A larger one stays until the next is loaded.
const BYTES_MAX: usize = 32 << 20;
/// How long a deleted schema or a revoked permission can go unnoticed.
const SCHEMA_LIFETIME: Duration = Duration::from_secs(60);
const FAILURE_LIFETIME: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use schema::Source;

    use super::*;

    #[test]
    fn the_cache_is_bounded_by_entries_and_by_bytes() {
        let source = Source { format: Format::Avro, text: "\"int\"", dependencies: &[], origin: Origin::New };
        let schema = Arc::new(Schema::parse(&source).unwrap());
        let encoder = Encoder { registered: Arc::default(), schema, message: Vec::new() };
        for (bytes, kept) in [(1, ENTRIES_MAX), (BYTES_MAX / 4, 4), (BYTES_MAX * 2, 1)] {
            let mut codec = Codec::default();
            for id in (0..1100).flat_map(|id| [SchemaId::Number(id); 2]) {
                codec.insert((id, String::new()), Ok((encoder.clone(), bytes))).unwrap();
            }
            assert_eq!((codec.entries.len(), codec.bytes), (kept, kept * bytes));
        }
    }
}

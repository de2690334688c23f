//! Protobuf schemas, in proto2 or proto3, given as text or as a base64 `FileDescriptorProto`.
//!
//! Both forms become a syntax tree, from which texts and descriptors are printed. The tree and its imports
//! are linked into a model for validation and compatibility checks. `prost_reflect` provides the JSON mapping
//! and the encoding of options.

mod ast;
mod builtin;
mod checker;
mod descriptor;
mod footprint;
mod json;
mod lexer;
mod loader;
mod model;
mod normalizer;
mod parser;
mod printer;
mod readable;
mod readable_parser;
mod readable_printer;
mod resolver;
mod rules;
mod validator;
mod wire;

use std::sync::OnceLock;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use prost::Message as _;
use prost_reflect::{DescriptorPool, MessageDescriptor};

use self::ast::File;
use self::descriptor::{pool, reader, writer};
use self::loader::Input;
use self::model::{MessageType, Model};
use crate::cancellation::Cancellation;
use crate::compatibility::{Direction, Incompatibility};
use crate::error::{PayloadError, SchemaError};
use crate::limits::JSON_VALUES_MAX;
use crate::notation::Notation;
use crate::source::{Origin, Source};

#[derive(Debug)]
pub(crate) struct ProtobufSchema {
    file: File,
    imports: Vec<File>,
    model: Model,
    /// Built for the first conversion to or from JSON.
    pool: OnceLock<Result<DescriptorPool, SchemaError>>,
    serialized: OnceLock<String>,
    memory_bytes: usize,
}

impl ProtobufSchema {
    pub(crate) fn parse(source: &Source<'_>) -> Result<Self, SchemaError> {
        let input = Input::new(source.text);
        let schema = Self::link(input.parse()?, source)?;
        if source.origin == Origin::New
            && schema.model.messages.is_empty()
            && schema.normalized_text().is_empty()
        {
            return Err(SchemaError("the schema is empty".to_owned()));
        }
        // A descriptor's custom options can be decoded only once their definitions are linked.
        if let Input::Descriptor(bytes) = input
            && let Some(pool) = pool::for_options(&schema.imports, &schema.file)
        {
            drop(schema);
            return Self::link(reader::read(&bytes, &pool)?, source);
        }
        Ok(schema)
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    pub(crate) fn canonical_text(&self) -> String {
        printer::print(&self.file)
    }

    pub(crate) fn normalized_text(&self) -> String {
        printer::print(&normalizer::normalize(self.file.clone()))
    }

    pub(crate) fn formatted_text(&self, format: &str) -> Option<String> {
        let serialize = || {
            let pool = pool::for_options(&self.imports, &self.file).unwrap_or_else(DescriptorPool::global);
            BASE64_STANDARD.encode(writer::serialize(&self.file, &pool))
        };
        (format == "serialized").then(|| self.serialized.get_or_init(serialize).clone())
    }

    pub(crate) fn record_names(&self, indexes: &[u32]) -> Vec<String> {
        self.model.select(indexes).map(|message| message.full_name.clone()).collect()
    }

    pub(crate) fn message_indexes(&self, name: &str) -> Option<Vec<u32>> {
        self.model.indexes(name)
    }

    pub(crate) fn field_names(&self) -> Vec<&str> {
        self.model.select(&[]).take(1).flat_map(|it| &it.fields).map(|it| it.name.as_str()).collect()
    }

    pub(crate) fn check_reads(&self, writer: &Self, direction: Direction) -> Vec<Incompatibility> {
        checker::check_reads(&self.model, &writer.model, direction)
    }

    pub(crate) fn validate(
        &self,
        indexes: &[u32],
        payload: &[u8],
        cancellation: &Cancellation<'_>,
    ) -> Result<(), PayloadError> {
        cancellation.spend(payload.len() / 4)?;
        self.matching_message(indexes, payload).map(drop)
    }

    pub(crate) fn encode(
        &self,
        indexes: &[u32],
        json: &str,
        notation: Option<Notation>,
        out: &mut Vec<u8>,
        cancellation: &Cancellation<'_>,
    ) -> Result<(), PayloadError> {
        cancellation.spend(json.len())?;
        let message = self.model.select(indexes).next().ok_or_else(|| unknown_message(indexes))?;
        let descriptor = self.descriptor(message)?;
        // The readable notation only adds forms, so no input has two meanings.
        let parsed = match json::parse(&descriptor, json) {
            Err(_) if notation != Some(Notation::Standard) => {
                readable_parser::parse(&descriptor, json, cancellation)
            }
            parsed => parsed,
        };
        let payload = parsed?.encode_to_vec();
        // The library does not check required fields.
        validator::validate(&self.model, message, &payload)?;
        wire::sort_maps(&self.model, message, &payload, 0, out);
        Ok(())
    }

    pub(crate) fn decode(
        &self,
        indexes: &[u32],
        payload: &[u8],
        notation: Notation,
        cancellation: &Cancellation<'_>,
    ) -> Result<String, PayloadError> {
        cancellation.spend(payload.len())?;
        let message = self.matching_message(indexes, payload)?;
        if payload.len() > JSON_VALUES_MAX
            && wire::count_values(&self.model, message, payload) > JSON_VALUES_MAX
        {
            return Err(PayloadError::new(format!(
                "too large for JSON, which is limited to {JSON_VALUES_MAX} values"
            )));
        }
        json::decode(&self.descriptor(message)?, payload, notation, cancellation)
    }

    /// Reads the payload only if the indexes can mean several messages.
    pub(crate) fn payload_descriptor(&self, indexes: &[u32], payload: &[u8]) -> Option<MessageDescriptor> {
        let mut candidates = self.model.select(indexes);
        let message = match (candidates.next()?, candidates.next()) {
            (only, None) => only,
            _ => self.matching_message(indexes, payload).ok()?,
        };
        self.descriptor(message).ok()
    }

    fn link(mut file: File, source: &Source<'_>) -> Result<Self, SchemaError> {
        let (imports, memory_bytes) = loader::load(&mut file, source)?;
        let (model, (pool, serialized)) = (Model::new(&imports, &file)?, Default::default());
        Ok(Self { model, file, imports, pool, serialized, memory_bytes })
    }

    /// The first message that the indexes can mean and that the payload matches.
    fn matching_message(&self, indexes: &[u32], payload: &[u8]) -> Result<&MessageType, PayloadError> {
        let check = |message| validator::validate(&self.model, message, payload).map(|()| message);
        let mut outcomes = self.model.select(indexes).map(check);
        let first = outcomes.next().ok_or_else(|| unknown_message(indexes))?;
        first.or_else(|error| outcomes.find_map(Result::ok).ok_or(error))
    }

    fn descriptor(&self, message: &MessageType) -> Result<MessageDescriptor, PayloadError> {
        let pool = self.pool.get_or_init(|| pool::for_payloads(&self.imports, &self.file, &self.model));
        let pool = pool
            .as_ref()
            .map_err(|error| PayloadError::new(format!("the schema has no JSON mapping: {error}")))?;
        Ok(pool
            .get_message_by_name(&message.full_name)
            .expect("the pool and the model have the same messages"))
    }
}

fn unknown_message(indexes: &[u32]) -> PayloadError {
    PayloadError::new(format!("the schema has no message at the indexes {indexes:?}"))
}
